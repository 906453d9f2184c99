# Sourced by tests/run: selects among the parts in tests/parts.txt.

# The commits that have passed on this machine, in any clone.
readonly passed_commits=$cache/passed
# The same for single parts, as lines "STAGE PART COMMIT".
readonly passed_parts=$cache/passed-parts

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

# first_match PATTERN...: the first line of the input that matches one of the patterns.
first_match() {
    local path pattern
    while IFS= read -r path; do
        for pattern in "$@"; do
            # shellcheck disable=SC2053 # It is a pattern.
            [[ $path != $pattern ]] || { echo "$path" && return; }
        done
    done
    return 1
}

# has_passed 'STAGE PART' PATTERN...: whether a part has passed since the last change of its paths.
has_passed() {
    local commit
    [[ -z ${HCUBE_BASE:-} && -e $passed_parts ]] &&
        commit=$(grep -m 1 -Fxf <(sed -n "s/^$1 //p" "$passed_parts") <(git rev-list HEAD)) &&
        ! first_match "${@:2}" < <(changed_paths "$commit") >/dev/null
}

# record_parts STAGE STATUS LOG COMMIT FILTER...: remembers the parts that have run completely, and passed.
record_parts() {
    local stage=$1 status=$2 log=$3 commit=$4 part name results
    shift 4
    mkdir -p "$cache"
    for part in "${!reasons[@]}"; do
        name=${part#* }
        [[ -n $commit && $part == "$stage "* && ($# == 0 || " $* " == *" $name "*) && " $*" != *' -'* ]] || continue
        if [[ $name == *::* ]]; then
            # Other tests may have failed. The summary of a cancelled run has two numbers.
            results=$(awk -v name="$name" 'index($NF, name) == 1 && $2 ~ /^\[/ && $1 != "SLOW" { print $1 }' "$log" | sort -u)
            [[ $results == PASS ]] && grep -qE 'Summary \[.*\] [0-9]+ tests? run' "$log" || continue
        else
            ((status == 0 && $# == 0)) && [[ -z ${HCUBE_SIM_SEEDS:-} ]] || continue
        fi
        echo "$part $commit" >>"$passed_parts"
    done
}

# select_parts 'TURN...' PATH...: selects the parts that have one of these turns, and those that the paths reach.
select_parts() {
    local turns=" $1 " stage part turn listed patterns path
    shift
    # Without -r, a backslash continues a line.
    while read stage part turn listed; do
        parts+=("$stage $part")
        if [[ $turns == *" $turn "* ]]; then
            reasons[$stage $part]="turn $turn"
        fi
        read -ra patterns <<<"$listed"
        if [[ $part == *::* ]]; then
            patterns+=("tests/tests/$stage/${part%%::*}[./]*")
        fi
        if path=$(first_match "${patterns[@]}" < <(printf '%s\n' "$@")) && ! has_passed "$stage $part" "${patterns[@]}"; then
            reasons[$stage $part]="$path has changed"
        fi
    done < <(grep -vE '^(#|$)' tests/parts.txt)
}

# runs STAGE PART: whether a part is selected.
runs() {
    [[ -n ${reasons[$1 $2]:-} ]]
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
