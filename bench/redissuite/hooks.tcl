# Runs one unit of Redis's suite inside the suite's own client process, and prints a line for each case:
#
#     @@ <tab> passed|failed|internals|skipped <tab> name <tab> message

namespace eval hooks {
    variable inCase 0
    variable internal {}  ;# the first command of the current case that needs internals
    variable failure {}
    variable thresholds {}
    variable replyTimeoutMs 15000
}

proc hooks::report {outcome name {message {}}} {
    set fields [lmap field [list $name [string range $message 0 299]] {regsub -all {[^ -~]+} $field " "}]
    puts "@@\t$outcome\t[join $fields \t]"
    flush stdout
}

proc send_data_packet {fd status data {elapsed 0}} {
    if {$status eq "ignore"} {
        hooks::report skipped $data
    } elseif {$status eq "err" && $hooks::inCase} {
        # The suite cuts ten characters off every message. The stack trace, if there is one, has them.
        lassign [lindex $::tests_failed end] where message trace
        set hooks::failure [expr {$trace eq {} ? $message : [lindex [split $trace \n] 0]}]
    } elseif {$status eq "err"} {
        hooks::report failed "(between cases: the rest of the block did not run)" $data
    }
}

# A case that fails can leave connections blocked, subscribed or inside MULTI. They must not fail the next one too.
rename test hooks::test
proc test {name args} {
    if {$hooks::inCase} {
        return [uplevel 1 [list hooks::test $name {*}$args]]
    }
    set hooks::inCase 1
    set hooks::internal [set hooks::failure {}]
    set lastConnection $::redis::id
    set started $::num_tests
    uplevel 1 [list hooks::test $name {*}$args]
    set hooks::inCase 0
    if {$hooks::internal ne {}} {
        hooks::report internals $name $hooks::internal
    } elseif {$hooks::failure ne {}} {
        hooks::report failed $name $hooks::failure
    } elseif {$::num_tests > $started} {
        hooks::report passed $name
    }
    if {$hooks::failure ne {} && [llength $::servers] > 0} {
        hooks::reconnect $lastConnection
    }
}

proc hooks::reconnect {lastConnection} {
    set main [srv 0 client]
    foreach id [array names ::redis::fd] {
        if {$id > $lastConnection && "::redis::redisHandle$id" ne $main} {
            ::redis::redisHandle$id close
        }
    }
    set resp3 0
    catch {set resp3 $::redis::testing_resp3([string range $main [string length ::redis::redisHandle] end])}
    catch {$main close}
    lset ::servers end [dict replace [lindex $::servers end] client [redis $::host $::port]]
    if {$resp3} {
        r hello 3
    }
}

rename ::redis::__dispatch__raw__ ::redis::send
proc ::redis::__dispatch__raw__ {id method argv} {
    set command [string tolower [string trim "$method [string range [lindex $argv 0] 0 19]"]]
    if {$command eq "debug log"} {
        return OK
    }
    if {[regexp $::env(SUITE_INTERNALS) $command internal]} {
        if {!$hooks::inCase} {
            return OK
        }
        set hooks::internal $internal
        if {![string match "object *" $command]} {
            error "needs internals"
        }
    }
    if {$command in {"config get" "config set"} && !$::redis::deferred($id)} {
        return [hooks::config $id $method $argv]
    }
    tailcall ::redis::send $id $method $argv
}

# A server without Redis's encodings has no thresholds between them. They are kept here instead.
proc hooks::config {id method argv} {
    variable thresholds
    lassign $argv verb name value
    set refused [catch {::redis::send $id $method $argv} reply]
    if {($refused || $reply eq {}) && [regexp {ziplist|listpack|intset|compress-depth|node-max|sparse-max} $name]} {
        if {[string equal -nocase $verb set]} {
            dict set thresholds $name $value
            return OK
        }
        return [list $name [expr {[dict exists $thresholds $name] ? [dict get $thresholds $name] : 128}]]
    }
    if {$refused && $hooks::inCase} {
        error $reply
    }
    return $reply
}

# The suite's client would wait for a reply for ever.
rename ::redis::redis_read_reply ::redis::read_reply
proc ::redis::redis_read_reply {id fd} {
    if {[chan pending input $fd] == 0} {
        set timer [after $hooks::replyTimeoutMs {set hooks::woken timeout}]
        fileevent $fd readable {set hooks::woken readable}
        vwait hooks::woken
        fileevent $fd readable {}
        after cancel $timer
        if {$hooks::woken eq "timeout"} {
            error "assertion:no reply within $hooks::replyTimeoutMs ms"
        }
    }
    tailcall ::redis::read_reply $id $fd
}

# The unit of shard channels is marked as unfit for an external server, though only its last case is.
rename tags_acceptable hooks::acceptable
proc tags_acceptable {tags reason} {
    if {"pubsubshard" in $tags} {
        set tags [lsearch -all -inline -not -exact $tags external:skip]
    }
    tailcall hooks::acceptable $tags $reason
}

set ::curfile tests/unit/$::env(SUITE_UNIT).tcl
if {[catch {source $::curfile} problem]} {
    hooks::report failed "(between cases: the rest of the unit did not run)" $problem
}
exit 0
