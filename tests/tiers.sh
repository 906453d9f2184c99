# Sourced by tests/run: selects among the parts in tests/parts.txt.

# The commits that have passed on this machine, in any clone.
readonly passed_commits=$cache/passed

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

# select_parts 'TURN...' PATH...: selects the parts that have one of these turns, and those that the paths reach.
select_parts() {
    local turns=" $1 " stage part turn listed patterns pattern path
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
        for pattern in "${patterns[@]}"; do
            for path in "$@"; do
                # shellcheck disable=SC2053 # It is a pattern.
                if [[ $path == $pattern ]]; then
                    reasons[$stage $part]="$path has changed"
                    continue 3
                fi
            done
        done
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
