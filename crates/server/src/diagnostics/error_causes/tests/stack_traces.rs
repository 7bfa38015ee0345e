use super::{assert_causes, assert_distinct_causes, assert_same_cause};

#[test]
fn a_trace_is_its_message_and_the_innermost_function_of_ones_own() {
    assert_causes(&[
        (
            "Traceback (most recent call last):\n  File \"/srv/run.py\", line 9, in run\n    go()\n  File \"/srv/tax.py\", line 12, in rate\n    return rates[country]\n           ~~~~~^^^^^^^^^\n  File \"/usr/lib/python3.12/collections/__init__.py\", line 1, in __getitem__\n    raise KeyError(key)\nKeyError: 'vat'",
            "KeyError: vat in rate",
        ),
        (
            "TypeError: item is null\n    at parse (/app/node_modules/csv/index.js:1:2)\n    at readRow (/app/rows.js:12:3)\n    at main (/app/main.js:4:1)",
            "item is null in readRow",
        ),
        (
            "panic: assignment to entry in nil map\n\ngoroutine 17 [running]:\nmain.(*Cart).Add(0xc000012345)\n\t/app/cart.go:12 +0x1d\nmain.main()\n\t/app/main.go:4 +0x2a",
            "assignment to entry in nil map in main.(*Cart).Add",
        ),
        (
            "undefined method 'zip' for nil\n/srv/app/label.rb:12:in 'print'\n/srv/app/job.rb:3:in 'perform'",
            "undefined method zip for nil in print",
        ),
    ]);
}

#[test]
fn what_programs_print_as_they_crash_is_a_trace_too() {
    assert_causes(&[
        (
            "n runner.run(main)\n           ^^^^^^\n  File \"/srv/tax.py\", line 12, in rate\n    return rates[country]\nKeyError: 'vat'",
            "KeyError: vat in rate",
        ),
        (
            "reading\n/app/cart.js:2\nfunction pay() { throw new Error(why) }\n                 ^\n\nError: card was declined\n    at pay (/app/cart.js:2:24)\n\nNode.js v20.20.2",
            "card was declined in pay",
        ),
    ]);
}

#[test]
fn the_root_cause_counts() {
    assert_causes(&[
        (
            "com.acme.JobFailed: job 17 failed\n\tat com.acme.Run.go(Run.java:3)\nCaused by: java.lang.IllegalStateException: cart has no owner\n\tat com.acme.Cart.owner(Cart.java:12)\n\t... 3 more",
            "cart has no owner in com.acme.Cart.owner",
        ),
        (
            "Traceback (most recent call last):\n  File \"/srv/a.py\", line 1, in load\n    x()\nValueError: no such color\n\nDuring handling of the above exception, another exception occurred:\n\nTraceback (most recent call last):\n  File \"/srv/b.py\", line 2, in run\n    load()\nRuntimeError: job 7 has failed",
            "no such color in load",
        ),
    ]);
}

#[test]
fn line_numbers_never_matter_and_functions_do() {
    let trace = |function: &str, line: u32| {
        format!("Error: cart is empty\n    at {function} (/app/cart.js:{line}:3)")
    };
    assert_same_cause(&[&trace("total", 12), &trace("total", 99)]);
    assert_distinct_causes(&[&trace("total", 12), &trace("ship", 12)]);
}

#[test]
fn where_a_program_ran_out_of_memory_does_not_matter() {
    assert_same_cause(&[
        "java.lang.OutOfMemoryError: Java heap space",
        "java.lang.OutOfMemoryError: Java heap space\n\tat com.acme.Pdf.draw(Pdf.java:12)",
    ]);
}

#[test]
fn of_an_output_the_lines_count_that_tell_trouble() {
    assert_causes(&[
        (
            "convert 7.1 started\nreading 12 pages\nERROR: page 7 is damaged",
            "page * is damaged",
        ),
        (
            "WARN: slow disk\nERROR: no paper in tray",
            "no paper in tray",
        ),
        ("line 3: no price\nline 9: no price", "line *: no price"),
    ]);
}
