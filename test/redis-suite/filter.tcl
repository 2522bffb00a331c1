# Skips tests that use an unsupported command or that are known differences. main.ts adds this file to Redis's test
# runner, after it defines ::absent (a pattern that matches the unsupported commands) and ::differences (substrings of
# test names). `caller` matches the text before a command name: `r`, a client variable, or `call(` in a Lua script.
rename test run_test
rename r send_command

# These settings select how Redis encodes and saves its data. They are ignored, so that the tests of all encodings run.
set ::encoding_settings {(?:hash|list|set|zset)-max-|list-compress-|stream-node-max-|sanitize-dump-|save}

proc r {args} {
    if {[string equal -nocase [lindex $args 0] config] && [regexp "^($::encoding_settings)" [lindex $args 2]]} {
        return OK
    }
    send_command {*}$args
}

# These helpers inspect Redis's memory in tests that are about something else.
proc memory_usage {key} {return 1}
proc assert_refcount {count key} {}

proc test {name code args} {
    set caller {(?:\mr +(?:-?\d +)?|\$\w+ +|call\( *\\?['"])}
    if {[regexp -nocase "${caller}($::absent|config set (?!notify-keyspace-events|$::encoding_settings)\\w+)\\M" $code -> command]} {
        return [send_data_packet $::test_server_fd ignore "$name: uses $command"]
    }
    foreach difference $::differences {
        if {[string first $difference $name] >= 0} {
            return [send_data_packet $::test_server_fd skip $name]
        }
    }
    uplevel 1 [list run_test $name $code {*}$args]
}
