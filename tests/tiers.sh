# Sourced by tests/run: selects among the parts in tests/parts.txt.

# The commits that have passed on this machine, in any clone.
readonly passed_commits=$cache/passed
# The same for single parts, as lines "STAGE PART COMMIT".
readonly passed_parts=$cache/passed-parts
# A file "STAGE PART" for each part that has failed and not passed since. It contains the commit. `core` is the rest of a stage.
readonly failed_parts=$cache/failed

# All parts in the order of the file, as "STAGE PART", and why the selected ones run.
parts=()
declare -A reasons=()

# base_commit: HCUBE_BASE, or the newest ancestor that has passed, or the commit at which the branch left `origin/main`.
base_commit() {
    if [[ -n ${HCUBE_BASE:-} ]]; then
        git rev-parse --verify --quiet "$HCUBE_BASE^{commit}"
    else
        { grep -m 1 -Fxf "$passed_commits" <(git rev-list HEAD) || git merge-base HEAD origin/main || git rev-parse HEAD; } 2>/dev/null
    fi
}

# changed_paths COMMIT: the files that differ from a commit, including new and deleted ones.
changed_paths() {
    git -c core.quotePath=false diff --name-only --no-renames "$1" --
    git -c core.quotePath=false ls-files --others --exclude-standard
}

# clean_commit: the current commit, or nothing if files differ from it.
clean_commit() {
    [[ -n "$(git status --porcelain)" ]] || git rev-parse HEAD
}

fifth_of_commit() {
    echo $((0x$(git rev-parse HEAD | cut -c1-8) % 5 + 1))
}

# first_match PLACE...: the first line of the input that is in one of these folders, modules or files.
first_match() {
    local path place
    while IFS= read -r path; do
        for place in "$@"; do
            [[ $path != "$place" && $path != "$place"[./]* ]] || { echo "$path" && return; }
        done
    done
    return 1
}

# has_passed 'STAGE PART' PLACE...: whether a part has passed since the last change of its paths.
has_passed() {
    local commit
    [[ -z ${HCUBE_BASE:-} && -e $passed_parts ]] &&
        commit=$(grep -m 1 -Fxf <(sed -n "s/^$1 //p" "$passed_parts") <(git rev-list HEAD)) &&
        ! first_match "${@:2}" < <(changed_paths "$commit") >/dev/null
}

# test_results LOG SKIPPED: a line "passed|failed|skipped TEST" for each test that cargo-nextest has run.
test_results() {
    awk '
        FILENAME == ARGV[1] { skipped[$1]; next }
        !/^ *[A-Z][A-Z +-]* \[ *[0-9.]+s\] / || $1 ~ /^(SLOW|SKIP|TERMINATING)$/ { next }
        { print $1 !~ /^(PASS|LEAK)$/ ? "failed" : $NF in skipped ? "skipped" : "passed", $NF }' "$2" "$1" | sort -u
}

# record_failure 'STAGE PART'
record_failure() {
    git rev-parse HEAD >"$failed_parts/$1"
}

# record_pass 'STAGE PART' COMMIT: the commit is empty if files differ from it.
record_pass() {
    local failed_at
    [[ -z $2 || $1 == *' core' ]] || echo "$1 $2" >>"$passed_parts"
    [[ -e $failed_parts/$1 ]] || return 0
    failed_at=$(<"$failed_parts/$1")
    # A pass at an older commit, as in `git bisect`, says nothing about the failure.
    if [[ $failed_at == "$(git rev-parse HEAD)" ]] || ! git merge-base --is-ancestor HEAD "$failed_at" 2>/dev/null; then
        rm -f "$failed_parts/$1"
    fi
}

# record_parts STAGE STATUS LOG SKIPPED COMMIT FILTER...: remembers the parts that have failed, and those that have run
# completely and passed. A part with a skipped test has not passed.
record_parts() {
    local stage=$1 status=$2 log=$3 skipped=$4 commit=$5 results unexplained part name own base=all option
    shift 5
    mkdir -p "$failed_parts"
    results=$(test_results "$log" "$skipped")
    unexplained=$results
    for part in "${parts[@]}"; do
        [[ $part == "$stage "*::* ]] || continue
        name=${part#* }
        own=$(awk -v name="$name" 'index($2, name) == 1 { print $1 }' <<<"$results" | sort -u)
        unexplained=$(awk -v name="$name" 'index($2, name) != 1' <<<"$unexplained")
        if [[ $own == *failed* ]]; then
            record_failure "$part"
        # Other tests may have failed. The summary of a cancelled run has two numbers.
        elif [[ $own == passed && ($# == 0 || " $* " == *" $name "*) && " $*" != *' -'* ]] &&
            grep -qE 'Summary \[.*\] [0-9]+ tests? run' "$log"; then
            record_pass "$part" "$commit"
        fi
    done
    ! has_core "$stage" || base=core
    if ((status != 0)); then
        # Each part of a stage also selects its core, so the last option that has started is enough.
        option=$(sed -n "s/^Starting: $stage //p" "$log" | tail -n 1)
        if [[ -n $option || $results != *failed\ * || $unexplained == *failed\ * ]]; then
            record_failure "$stage ${option:-$base}"
        fi
    elif (($# == 0)) && [[ ! -s $skipped && ($stage != simulation || -z ${HCUBE_SIM_SEEDS:-}) ]]; then
        for name in "$base" $(sed -n "s/^Starting: $stage //p" "$log"); do
            record_pass "$stage $name" "$commit"
        done
    fi
}

# select_parts 'TURN...' PATH...: selects the parts that have one of these turns, and those that the paths reach.
select_parts() {
    local turns=" $1 " stage part turn listed places path
    shift
    # Without -r, a backslash continues a line.
    while read stage part turn listed; do
        parts+=("$stage $part")
        if [[ $turns == *" $turn "* ]]; then
            reasons[$stage $part]="turn $turn"
        fi
        read -ra places <<<"$listed"
        if [[ $part == *::* ]]; then
            places+=("tests/tests/$stage/${part%%::*}")
        fi
        if path=$(first_match "${places[@]}" < <(printf '%s\n' "$@")) && ! has_passed "$stage $part" "${places[@]}"; then
            reasons[$stage $part]="$path has changed"
        fi
    done < <(grep -vE '^(#|$)' tests/parts.txt)
}

# known_failures: the parts that have failed and not passed since, one on each line. Needs select_parts.
known_failures() {
    local part
    for part in "${stages[@]/%/ core}" "${parts[@]}"; do
        [[ ! -e $failed_parts/$part ]] || echo "$part"
    done
}

select_failures() {
    local part
    while read -r part; do
        reasons[$part]="it has failed at $(cut -c1-7 "$failed_parts/$part")"
    done < <(known_failures)
}

# starts STAGE OPTION: whether an option of a stage is selected. If so, a later failure of the stage counts as its failure.
starts() {
    [[ -n ${reasons[$1 $2]:-} ]] && echo "Starting: $1 $2"
}

# has_core STAGE: whether some of a stage runs each time.
has_core() {
    [[ " ${parts[*]} " != *" $1 all "* ]]
}

has_selected_part() {
    [[ " ${!reasons[*]} " == *" $1 "* ]]
}

# selected_tests STAGE: a filter for cargo-nextest, without the parts that are left out.
selected_tests() {
    local part
    printf 'all()'
    for part in "${parts[@]}"; do
        if [[ $part == "$1 "*::* && -z ${reasons[$part]:-} ]]; then
            printf ' - test(/^%s/)' "${part#* }"
        fi
    done
}
