# PowerShell completion for PROGRAM
Register-ArgumentCompleter -Native -CommandName 'PROGRAM' -ScriptBlock {
    param($word, $ast, $cursor)
    $PSNativeCommandArgumentPassing = 'Standard'
    $before = @($ast.CommandElements | Where-Object { $_.Extent.EndOffset -lt $cursor } | ForEach-Object { $_.Extent.Text })
    $arguments = @($before | Select-Object -Skip 1) + "$word"
    $flag = if ($word -match '^-[^=]*=') { $Matches[0] } else { '' }
    & $before[0] __complete @arguments 2>$null | Where-Object { $_ -notlike ':*' } | ForEach-Object {
        $parts = $_ -split "`t", 2
        [System.Management.Automation.CompletionResult]::new($flag + $parts[0], $parts[0], 'ParameterValue', $parts[-1])
    }
}
