use super::{format, format_seconds, parse, parse_setting};

const SECOND: i64 = 1_000_000_000;

#[test]
fn durations_are_parsed_as_in_go() {
    for (text, nanos) in [
        ("0", 0),
        ("-0", 0),
        ("+2ns", 2),
        ("-5s", -5 * SECOND),
        ("5.s", 5 * SECOND),
        (".5ms", 500_000),
        ("1.004s", 1_004_000_000),
        ("11us", 11_000),
        ("12\u{b5}s", 12_000),
        ("12\u{3bc}s", 12_000),
        ("1h15m", 4500 * SECOND),
        ("10.5s4m", 250_500_000_000),
        ("-2m3.4s", -123_400_000_000),
        ("1h2m3s4ms5us6ns", 3_723_004_005_006),
        ("52763797000ns", 52_763_797_000),
        ("0.3333333333333333333h", 1200 * SECOND),
        ("0.100000000000000000000h", 360 * SECOND),
        ("0.830103483285477580700h", 2_988_372_539_827),
        ("9007199254740993ns", (1 << 53) + 1),
        ("000000000000000000000001s", SECOND),
        ("9223372036854775807ns", i64::MAX),
        ("9223372036854775.807us", i64::MAX),
        ("9223372036s854ms775us807ns", i64::MAX),
        ("-9223372036854775808ns", i64::MIN),
        ("-9223372036854775.808us", i64::MIN),
    ] {
        assert_eq!(parse(text), Ok(nanos), "{text}");
    }
}

#[test]
fn errors_have_the_messages_of_go() {
    let message = |text| parse(text).expect_err(text).to_string();
    for text in [
        "",
        "-",
        "s",
        ".",
        "-.s",
        "--1s",
        "1s.",
        "3000000h",
        "9223372036854775808ns",
        "9223372036854775.808us",
        "9223372036854ms775us808ns",
        "-9223372036854775809ns",
        "99999999999999999999999",
    ] {
        assert_eq!(message(text), format!("time: invalid duration \"{text}\""));
    }
    for (text, expected) in [
        ("3", r#"time: missing unit in duration "3""#),
        ("1.2.3s", r#"time: missing unit in duration "1.2.3s""#),
        ("1d", r#"time: unknown unit "d" in duration "1d""#),
        ("5 s", r#"time: unknown unit " s" in duration "5 s""#),
        ("\u{fffd}\n\"", r#"time: invalid duration "\xef\xbf\xbd\x0a\"""#),
    ] {
        assert_eq!(message(text), expected);
    }
}

#[test]
fn durations_are_formatted_as_in_go() {
    for (nanos, text) in [
        (0, "0s"),
        (10, "10ns"),
        (1100, "1.1µs"),
        (300_000_000, "300ms"),
        (3_300_000_000, "3.3s"),
        (60 * SECOND, "1m0s"),
        (245_001_000_000, "4m5.001s"),
        (480 * SECOND + 1, "8m0.000000001s"),
        (-7200 * SECOND, "-2h0m0s"),
        (i64::MAX, "2562047h47m16.854775807s"),
        (i64::MIN, "-2562047h47m16.854775808s"),
    ] {
        assert_eq!(format(nanos), text);
        assert_eq!(parse(text), Ok(nanos));
    }
}

#[test]
fn seconds_have_no_other_unit() {
    for (nanos, text) in [(0, "0s"), (5400 * SECOND, "5400s"), (-3_000_000, "-0.003s")] {
        assert_eq!(format_seconds(nanos), text);
    }
}

#[test]
fn settings_accept_more_forms_than_go() {
    for (text, seconds) in [
        ("0", 0),
        ("1.5h30m", 7200),
        ("2 hours", 7200),
        ("1h 30m", 5400),
        ("PT90S", 90),
        ("3000000h", 10_800_000_000),
    ] {
        assert_eq!(parse_setting(text).expect(text).as_secs(), seconds);
    }
    assert!(parse_setting("20").is_err());
}
