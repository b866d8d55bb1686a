#compdef PROGRAM
_PROGRAM() {
    local -a lines candidates
    lines=("${(@f)$(${~words[1]} __complete "${(@)words[2,CURRENT-1]}" "$PREFIX" 2>/dev/null)}")
    compset -P '-*='
    if [[ $lines[-1] == :0 ]]; then
        _files
    else
        candidates=("${(@)${(@)lines[1,-2]}/$'\t'/:}")
        _describe PROGRAM candidates
    fi
}
if [[ $funcstack[1] == _PROGRAM ]]; then
    _PROGRAM "$@"
else
    compdef _PROGRAM PROGRAM
fi
