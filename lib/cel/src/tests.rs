//! Tests that expressions have the same values and costs as in upstream.

mod expansion;

use crate::{CostEstimate, Decl, Env, Run, Type, Value};
use jsontree::json;

/// Evaluates an expression over `self`, which has no declared type.
fn evaluate(source: &str) -> Result<jsontree::Value, String> {
    let object = json!({"name": "a-b", "n": 3, "f": 1.5, "list": [1, 2, 3], "names": ["x", "y"], "map": {"k": "v", "l": "w"},
        "nested": [{"id": 1, "t": "a"}, {"id": 2, "t": "b"}], "none": null});
    let env = Env::new().variable("self", Type::Dyn);
    let program = env
        .compile(source)
        .map_err(|error| error.messages().collect::<Vec<_>>().join("; "))?;
    let mut run = Run::new();
    run.set("self", Value::json(&object));
    let value = run.evaluate(&program).map_err(|error| error.to_string())?;
    value.to_json().map_err(|error| error.to_string())
}

fn holds(sources: &[&str]) {
    for source in sources {
        assert_eq!(evaluate(source), Ok(json!(true)), "{source}");
    }
}

#[test]
fn a_quantity_with_the_largest_exponent_can_be_approximated() {
    holds(&["quantity('1000000000000000000e2147483628').asApproximateFloat() > 1.0"]);
}

#[test]
fn operators_and_macros() {
    holds(&[
        "!!true && -(-3) == 3",
        "1 + 2 * 3 == 7 && 7 % 4 == 3 && 7 / 2 == 3 && 2.0 / 4.0 == 0.5",
        "self.n == 3 && self.n < 3.5 && self.f > 1 && self.n in self.list && !('z' in self.map)",
        "self.missing == 1 || true",
        "has(self.map.k) && !has(self.map.z) && !has(self.missing)",
        "self.list.all(i, i > 0) && self.list.exists(i, i == 2) && self.names.exists_one(n, n == 'x')",
        "self.list.map(i, i * 2) == [2, 4, 6] && self.list.map(i, i > 1, i) == [2, 3] && self.list.filter(i, i != 2) == [1, 3]",
        "self.map.all(k, self.map[k] in ['v', 'w'])",
        "self.list.all(i, v, v == i + 1) && self.map.exists(k, v, k == 'l' && v == 'w')",
        "self.list.transformList(i, v, i * v) == [0, 2, 6]",
        "self.map.transformMap(k, v, k + v) == {'k': 'kv', 'l': 'lw'}",
        "self.map.transformMapEntry(k, v, {v: k}) == {'v': 'k', 'w': 'l'}",
        "cel.bind(x, self.n * 2, x + x) == 12",
        "[3, 1, 2].exists(x, 1 / 0 > 1 || x == 2)",
        "(self.n > 2 ? 'big' : 'small') == 'big'",
        "type(1) == int && type('a') == string && type([]) == list && type({}) == map",
        "{'a': 1}.a == 1 && [[1], [2, 3]][1][1] == 3 && {1: 'x'}[dyn(1u)] == 'x'",
        "'''a\nb'''.size() == 3 && 'é'.size() == 1 && r'\\d' == '\\\\d' && b'a' + b'b' == b'ab'",
    ]);
}

#[test]
fn text_lists_and_sets() {
    holds(&[
        "'abc'.contains('b') && 'abc'.startsWith('a') && 'abc'.endsWith('c') && 'abc'.matches('^a.c$') && matches('x1', '[0-9]')",
        "'a1b22'.find('[0-9]+') == '1' && 'a1b22'.findAll('[0-9]+') == ['1', '22'] && 'a1b22'.findAll('[0-9]', 1) == ['1']",
        "'tacocat'.charAt(3) == 'o' && 'tacocat'.indexOf('a') == 1 && 'tacocat'.lastIndexOf('a') == 5 && 'tacocat'.indexOf('x') == -1",
        "'A'.lowerAscii() == 'a' && 'a'.upperAscii() == 'A' && ' a '.trim() == 'a' && 'aaa'.replace('a', 'b', 2) == 'bba'",
        "'a,b,c'.split(',') == ['a', 'b', 'c'] && 'a,b,c'.split(',', 2) == ['a', 'b,c'] && 'abc'.split('') == ['a', 'b', 'c']",
        "'abcd'.substring(1, 3) == 'bc' && ['a', 'b'].join('-') == 'a-b' && 'abc'.substring(3) == ''",
        "'%s is %d, %.2f, %x, %s'.format(['a', 1, 2.0, 255, [1, 'b']]) == 'a is 1, 2.00, ff, [1, \"b\"]'",
        "strings.quote('a\"b') == '\"a\\\\\"b\"'",
        "[1, 2, 2].isSorted() && [1, 2].sum() == 3 && [2, 1].min() == 1 && ['a', 'b'].max() == 'b' && [1, 2, 1].lastIndexOf(1) == 2",
        "[1, 2, 3].slice(1, 2) == [2] && [[1], [2]].flatten() == [1, 2] && [3, 1].sort() == [1, 3] && [1, 1].distinct() == [1]",
        "self.nested.sortBy(e, -e.id).map(e, e.t) == ['b', 'a'] && lists.range(3) == [0, 1, 2] && [1, 2].reverse() == [2, 1]",
        "sets.contains([1, 2], [2]) && sets.equivalent([1, 2], [2, 1, 1]) && !sets.intersects([1], [2])",
        "[1, 2].first().value() == 1 && [1, 2].last().value() == 2",
    ]);
}

#[test]
fn kubernetes_own_types() {
    holds(&[
        "quantity('1.5Gi').isGreaterThan(quantity('1G')) && quantity('100m').add(quantity('0.9')) == quantity('1') && isQuantity('2Ki')",
        "quantity('50k').sub(20).asInteger() == 49980 && !quantity('50m').isInteger() && quantity('50k').compareTo(quantity('1M')) == -1",
        "ip('127.0.0.1').isLoopback() && ip('::1').family() == 6 && !isIP('1.2.3') && ip('10.0.0.1') == ip('10.0.0.1')",
        "cidr('192.168.0.0/24').containsIP('192.168.0.7') && cidr('10.0.0.0/8').containsCIDR('10.1.0.0/16') && isCIDR('::/0')",
        "cidr('10.1.2.3/8').masked() == cidr('10.0.0.0/8') && cidr('10.0.0.0/8').prefixLength() == 8 && cidr('10.0.0.0/8').ip().family() == 4",
        "url('https://a.example:80/p?x=1&x=2#f').getHost() == 'a.example:80' && url('https://[::1]:80/').getHostname() == '::1'",
        "url('https://h/p%20q?x=1&x=2').getQuery() == {'x': ['1', '2']} && url('https://h/p%20q').getEscapedPath() == '/p%20q' && !isURL('a b')",
        "semver('1.2.3').isLessThan(semver('1.10.0')) && semver('v1.2', true).minor() == 2 && !isSemver('v1')",
        "format.dns1123Label().validate('a-b.c').value() == ['must not contain dots']",
        "!format.dns1123Label().validate('a-b').hasValue() && format.dns1123Label().validate('A').value()[0].contains('RFC 1123 label')",
        "format.named('uuid').hasValue() && !format.named('x').hasValue() && !format.date().validate('2021-01-02').hasValue()",
        "duration('90m').getHours() == 1 && string(duration('90m')) == '5400s' && duration('1h') > duration('59m')",
        "timestamp('2023-07-14T10:30:45.123Z').getDayOfWeek() == 5 && timestamp('2023-01-01T05:30:00Z').getMonth('America/Los_Angeles') == 11",
        "timestamp('2023-01-01T00:00:00Z') + duration('24h') == timestamp('2023-01-02T00:00:00Z') && int(timestamp(5)) == 5",
        "self.?missing.orValue('d') == 'd' && self.?map.k.orValue('d') == 'v' && self.list[?9].orValue(0) == 0",
        "optional.of(2).optMap(x, x * 2).value() == 4 && !optional.none().optMap(x, x).hasValue() && [?optional.none(), 1] == [1]",
        "optional.of(1).or(optional.of(1 / 0)).value() == 1",
    ]);
}

#[test]
fn null_and_scalars_have_no_fields() {
    holds(&[
        "!has(self.none.a) && !has(self.n.a)",
        "self.none.?a.orValue(1) == 1 && self.none[?'a'].orValue(1) == 1",
    ]);
}

#[test]
fn a_missing_overload_is_told_from_other_failures() {
    let object = json!({"name": "a"});
    let env = Env::new().variable("self", Type::Dyn);
    for (source, expected) in [("self.name + 1", true), ("self.missing", false)] {
        let program = env.compile(source).unwrap();
        let mut run = Run::new();
        run.set("self", Value::json(&object));
        let error = run.evaluate(&program).map(drop).unwrap_err();
        assert_eq!(error.is_no_such_overload(), expected, "{source}");
    }
}

#[test]
fn failures_are_worded_as_upstream() {
    for (source, message) in [
        ("self.missing.a", "no such key: missing"),
        ("self.none.a", "no such key: a"),
        ("self.none['a']", "no such key: a"),
        ("self.list[7]", "index out of bounds: 7"),
        ("1 / 0", "division by zero"),
        ("9223372036854775807 + 1", "integer overflow"),
        ("self.name + 1", "no such overload"),
        ("other", "undeclared reference to 'other' (in container '')"),
        (
            "1 + 'a'",
            "found no matching overload for '_+_' applied to '(int, string)'",
        ),
        ("'a'.b", "type 'string' does not support field selection"),
        ("[1, 'a']", "expected type 'int' but found 'string'"),
        ("'a'.matches('(')", "invalid matches argument"),
        ("duration('1')", "invalid duration argument"),
        ("1 && true", "expected type 'bool' but found 'int'"),
    ] {
        assert_eq!(evaluate(source), Err(message.to_owned()), "{source}");
    }
    assert!(evaluate("uint('+3') == 3u").is_err());
    let error = Env::new().compile("1 +\n  foo").unwrap_err();
    assert_eq!(
        error.to_string(),
        "ERROR: <input>:2:3: undeclared reference to 'foo' (in container '')\n |   foo\n | ..^"
    );
}

#[test]
fn values_have_the_types_of_their_schema() {
    let schema = json!({"type": "object", "properties": {
        "x-y": {"type": "string"}, "namespace": {"type": "string"}, "since": {"type": "string", "format": "date-time"},
        "set": {"type": "array", "x-kubernetes-list-type": "set", "items": {"type": "integer"}},
        "port": {"x-kubernetes-int-or-string": true}}});
    let decl = Decl::from_schema(&schema, "T", true).expect("a declaration");
    let env = Env::new().variable("self", decl.clone());
    let object = json!({"x-y": "a", "namespace": "n", "since": "2023-01-01T00:00:00Z", "set": [1, 2], "port": "http",
        "metadata": {"name": "o"}});
    let other = json!({"set": [2, 1]});
    for source in [
        "self.x__dash__y == 'a' && self.__namespace__ == 'n' && self.namespace == 'n'",
        "self.since.getFullYear() == 2023 && self.metadata.name == 'o' && self.port == 'http'",
    ] {
        let program = env.compile(source).expect(source);
        let mut run = Run::new();
        run.set("self", Value::typed(&object, &decl).unwrap());
        assert!(run.test(&program).expect(source), "{source}");
    }
    let error = env.compile("self.nothing == 1").unwrap_err();
    assert_eq!(
        error.messages().collect::<Vec<_>>(),
        ["undefined field 'nothing'"]
    );
    // Sets are compared regardless of order.
    let program = env
        .variable("oldSelf", decl.clone())
        .compile("self.set == oldSelf.set")
        .unwrap();
    let mut run = Run::new();
    run.set("self", Value::typed(&object, &decl).unwrap())
        .set("oldSelf", Value::typed(&other, &decl).unwrap());
    assert_eq!(run.test(&program), Ok(true));
}

#[test]
fn an_expression_that_costs_too_much_is_stopped() {
    let list = json!((0..2000).collect::<Vec<_>>());
    let program = Env::new()
        .variable("self", Type::Dyn)
        .compile("self.all(x, self.all(y, x + y >= 0)) || true")
        .unwrap();
    let mut run = Run::new();
    run.set("self", Value::json(&list));
    let error = run.evaluate(&program).unwrap_err();
    assert!(error.is_cost(), "{error}");
}

/// Cases from `library/cost_test.go` of Kubernetes 1.36: expression, estimated minimum and
/// maximum, and actual cost.
#[test]
fn costs_are_those_of_upstream() {
    for (source, min, max, actual) in [
        ("'ABCDEFGHIJ abcdefghij'.lowerAscii()", 3, 3, 3),
        (
            "'ABCDEFGHIJ abcdefghij'.lowerAscii() == 'abcdefghij ABCDEFGHIJ'.lowerAscii()",
            7,
            9,
            9,
        ),
        ("strings.quote('ABCDEFGHIJ abcdefghij')", 3, 3, 3),
        ("'abc 123 def 123'.replace('123', '456')", 3, 3, 3),
        ("'abc 123 def 123'.split(' ')", 3, 3, 3),
        ("'abc 123 def 123'.substring(5)", 2, 2, 2),
        ("'abc 123 def 123'.find('123')", 2, 2, 2),
        ("quantity(\"200M\") == quantity(\"200M\")", 3, 3, 3),
        (
            "quantity(\"50k\").add(20).sub(quantity(\"100k\")).asInteger() > 0",
            6,
            6,
            6,
        ),
        (
            "quantity(\"200M\") == quantity(\"0.2G\") && quantity(\"0.2G\") == quantity(\"200M\")",
            3,
            6,
            6,
        ),
        (
            "format.named(\"dns1123Subdomain\").value().validate(\"my-name\")",
            34,
            34,
            17,
        ),
    ] {
        let env = Env::new();
        let program = env.compile(source).expect(source);
        let mut run = Run::new();
        run.evaluate(&program).expect(source);
        assert_eq!(env.estimate(&program), CostEstimate { min, max }, "{source}");
        assert_eq!(run.spent(), actual, "{source}");
    }
}

#[test]
fn deep_expressions_run_on_a_small_stack() {
    let source = format!("{}1{}", "(1 + ".repeat(240), ")".repeat(240));
    let running = std::thread::Builder::new().stack_size(2 << 20).spawn(move || {
        let program = Env::new().compile(&source).expect("not too deep");
        Run::new()
            .evaluate(&program)
            .map(|value| value.to_json().unwrap())
            .unwrap()
    });
    assert_eq!(running.unwrap().join().unwrap(), json!(241));
}

/// The expected values are those of kube-apiserver 1.36.
#[test]
fn numbers_times_and_quantities_behave_as_upstream() {
    holds(&[
        "string(1234567.891) == '1.234567891e+06' && string(123456.0) == '123456'",
        "'%.2f %s'.format([1234567.891, [0.5]]) == '1,234,567.89 [0.500000]'",
        "'%e'.format([1e-7]) == '1.000000×10⁻⁰⁷'",
        "string(timestamp('2021-06-01T01:02:03.450+02:00') + duration('1h')) == '2021-06-01T02:02:03.45+02:00'",
        "timestamp('2021-06-01T01:00:00+02:00') == timestamp('2021-05-31T23:00:00Z')",
        "string(timestamp('9999-12-31T23:59:59Z')) == '9999-12-31T23:59:59Z'",
        "timestamp('9999-12-31T23:59:59Z').getFullYear('Europe/Athens') == 10000",
        "{'a': 0, 'a': 1} == {'a': 1}",
        "format.qualifiedName().validate('').value()[0] == 'name part must be non-empty'",
        "sign(quantity('-2k')) == -1 && quantity('2Gi').isInteger() && quantity('1.5k').asInteger() == 1500",
        "!quantity('1.5Gi').isInteger() && !quantity('1000m').isInteger()",
        "quantity('-2k').sub(quantity('100Ei')).asApproximateFloat() < -9.2e18",
        "format.labelValue().validate('aaaaaaaa'.replace('a', 'aaaaaaaa')).value() == ['must be no more than 63 bytes']",
        "url('https://h/a b/ä').getEscapedPath() == '/a%20b/%C3%A4'",
        "'a-ä'.findAll(r'[\\w-.]+') == ['a-'] && 'a.b'.matches('^' + r'\\Qa.\\E')",
    ]);
    let overflow = evaluate("timestamp('0001-01-01T00:00:00Z') - duration('1s')");
    assert_eq!(overflow, Err("timestamp overflow".to_owned()));
}

#[test]
fn what_upstream_rejects_compiles_only_in_a_stored_expression() {
    let env = Env::new().variable("self", Type::Dyn);
    for (source, message) in [
        ("cel.bind(x, 1, x)", "undeclared reference to 'cel'"),
        ("self.`a-b`", "unsupported syntax"),
        ("jsonpatch.escapeKey('a')", "undeclared reference to 'jsonpatch'"),
        ("quantity('1').sign()", "no matching overload"),
        ("[self.a, 1]", "expected type 'dyn' but found 'int'"),
        (
            "'%d'.format(['a'])",
            "decimal clause can only be used on integers",
        ),
        ("'%s'.format([1, 2])", "too many arguments"),
        ("'%s %s'.format([1])", "index 1 out of range"),
        ("int(string('a'))", "type conversion error"),
        ("self.matches('(?x)a')", "invalid matches argument"),
    ] {
        env.compile(source).expect(source);
        let error = env.compile_new(source).expect_err(source).to_string();
        assert!(error.contains(message), "{source}: {error}");
    }
    let fine = "'%s %d'.format(['a', self.?n.optMap(n, n + int('1')).orValue(0)])";
    env.compile_new(fine).unwrap();
}
