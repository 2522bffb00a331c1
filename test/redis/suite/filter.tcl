# Skips tests that use an unsupported command or that are known differences. main.ts appends this file to Redis's test
# runner, after it defines ::absent (a pattern that matches the unsupported commands) and ::differences (substrings of
# test names). `caller` matches the text before a command name: `r`, a client variable, or `call(` in a Lua script.
rename test run_test

proc test {name code args} {
    set caller {(?:\mr +(?:-?\d +)?|\$\w+ +|call\( *\\?['"])}
    if {[regexp -nocase "${caller}($::absent|config set (?!notify-keyspace-events)\\w+)\\M" $code -> command]} {
        return [send_data_packet $::test_server_fd ignore "$name: uses $command"]
    }
    foreach difference $::differences {
        if {[string first $difference $name] >= 0} {
            return [send_data_packet $::test_server_fd skip $name]
        }
    }
    uplevel 1 [list run_test $name $code {*}$args]
}
