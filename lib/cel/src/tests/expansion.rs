//! Tests short expressions that expand to enormous types, values or amounts of work.

use super::{evaluate, holds};
use crate::{Env, Run, Type};

fn is_too_costly(source: &str) {
    let error = evaluate(source).expect_err(source);
    assert!(error.ends_with("cost limit exceeded"), "{source}: {error}");
}

#[test]
fn a_type_that_doubles_again_and_again_is_rejected() {
    for start in ["[1]", "[]"] {
        let source = format!("{start}{}.size() > 0", ".map(x, {x: x})".repeat(28));
        assert_eq!(
            evaluate(&source).unwrap_err(),
            "the types in this expression are too large"
        );
    }
    holds(&[&format!("[1]{}.size() > 0", ".map(x, {'k': [x]})".repeat(20))]);
}

#[test]
fn a_value_that_doubles_again_and_again_is_rejected() {
    for step in ["x + x", "dyn([x, x])", "dyn({1: x, 2: x})"] {
        is_too_costly(&format!(
            "[[1]]{}.size() > 0",
            format!(".map(x, {step})").repeat(40)
        ));
    }
    is_too_costly(&format!(
        "['aaaa']{}.size() > 0",
        ".map(x, x.replace('a', x))".repeat(6)
    ));
    is_too_costly(&format!(
        "['aaaa']{}.size() > 0",
        ".map(x, x.split('').join(x))".repeat(6)
    ));
}

#[test]
fn a_value_cannot_be_deeper_than_the_stack() {
    let step = format!(".map(x, dyn({}x{}))", "[".repeat(10), "]".repeat(10));
    is_too_costly(&format!("[1]{}.size() > 0", step.repeat(60)));
}

#[test]
fn a_call_is_charged_before_it_runs() {
    is_too_costly("lists.range(900000).distinct().size() > 0");
    is_too_costly("[[lists.range(400000)]].all(a, lists.range(40000).all(i, a == a))");
}

#[test]
fn large_values_within_upstreams_cost_are_allowed() {
    holds(&[
        "lists.range(30000).map(i, string(i)).join(',').size() > 0",
        "[lists.range(900)].all(a, a.all(i, i in a))",
        "[lists.range(50000)].all(a, a.all(i, a[i] < size(a)))",
    ]);
}

#[test]
fn a_long_chain_of_variables_does_not_overflow_the_stack() {
    let mut env = Env::new();
    let mut programs = Vec::new();
    let mut source = "true".to_owned();
    for number in 0..400 {
        let name = format!("v{number}");
        programs.push((name.clone(), env.compile(&source).unwrap()));
        env.computed(&name, Type::Bool);
        source = format!("{}variables.{name}{}", "dyn(".repeat(50), ")".repeat(50));
    }
    let mut run = Run::new();
    for (name, program) in &programs {
        run.compute(name, program);
    }
    assert_eq!(run.test(&programs[5].1), Ok(true));
    assert!(run.test(&programs[399].1).unwrap_err().is_cost());
}

#[test]
fn a_message_quotes_the_expression_only_a_few_times() {
    let source = format!("[{}]", "a,".repeat(5000));
    let message = Env::new().compile(&source).unwrap_err().to_string();
    assert!(message.len() < 100_000, "{}", message.len());
    assert!(message.ends_with("more errors were truncated"));
}

#[test]
fn sorting_survives_numbers_without_an_order() {
    holds(&["lists.range(200).map(i, i % 3 == 0 ? 0.0 / 0.0 : double(i * 37 % 101)).sort().size() == 200"]);
}
