//! Evaluates random expressions from a fixed seed, and compares the results with those of a naive evaluator.

use kubecel::{Env, Run, Value};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

#[derive(Debug, Clone)]
enum Number {
    Literal(i64),
    Negated(Box<Number>),
    Binary(char, Box<Number>, Box<Number>),
    Chosen(Box<Truth>, Box<Number>, Box<Number>),
}

#[derive(Debug, Clone)]
enum Truth {
    Literal(bool),
    Not(Box<Truth>),
    Both(Box<Truth>, Box<Truth>),
    Either(Box<Truth>, Box<Truth>),
    Compared(&'static str, Box<Number>, Box<Number>),
}

impl Number {
    fn text(&self) -> String {
        match self {
            Self::Literal(value) => format!("{value}"),
            Self::Negated(of) => format!("-({})", of.text()),
            Self::Binary(operator, a, b) => format!("({} {operator} {})", a.text(), b.text()),
            Self::Chosen(condition, a, b) => format!("({} ? {} : {})", condition.text(), a.text(), b.text()),
        }
    }

    /// Returns `None` on overflow or division by zero.
    fn value(&self) -> Option<i64> {
        match self {
            Self::Literal(value) => Some(*value),
            Self::Negated(of) => of.value()?.checked_neg(),
            Self::Binary(operator, a, b) => {
                let a = a.value()?;
                let b = b.value()?;
                match operator {
                    '+' => a.checked_add(b),
                    '-' => a.checked_sub(b),
                    '*' => a.checked_mul(b),
                    '/' => a.checked_div(b),
                    _ => a.checked_rem(b),
                }
            }
            Self::Chosen(condition, a, b) => {
                if condition.value()? {
                    a.value()
                } else {
                    b.value()
                }
            }
        }
    }
}

impl Truth {
    fn text(&self) -> String {
        match self {
            Self::Literal(value) => value.to_string(),
            Self::Not(of) => format!("!({})", of.text()),
            Self::Both(a, b) => format!("({} && {})", a.text(), b.text()),
            Self::Either(a, b) => format!("({} || {})", a.text(), b.text()),
            Self::Compared(operator, a, b) => format!("({} {operator} {})", a.text(), b.text()),
        }
    }

    /// An operand that determines the result hides an error in the other one.
    fn value(&self) -> Option<bool> {
        match self {
            Self::Literal(value) => Some(*value),
            Self::Not(of) => of.value().map(|value| !value),
            Self::Both(a, b) => match (a.value(), b.value()) {
                (Some(false), _) | (_, Some(false)) => Some(false),
                (Some(true), Some(true)) => Some(true),
                _ => None,
            },
            Self::Either(a, b) => match (a.value(), b.value()) {
                (Some(true), _) | (_, Some(true)) => Some(true),
                (Some(false), Some(false)) => Some(false),
                _ => None,
            },
            Self::Compared(operator, a, b) => {
                let a = a.value()?;
                let b = b.value()?;
                Some(match *operator {
                    "<" => a < b,
                    "<=" => a <= b,
                    "==" => a == b,
                    "!=" => a != b,
                    ">=" => a >= b,
                    _ => a > b,
                })
            }
        }
    }
}

fn numbers() -> BoxedStrategy<Number> {
    let literal = prop_oneof![4 => 0_i64..9, 1 => Just(i64::MAX), 1 => Just(i64::MAX / 2)];
    let operator = prop::sample::select(vec!['+', '-', '*', '/', '%']);
    let leaf = literal.prop_map(Number::Literal);
    leaf.prop_recursive(4, 32, 2, move |inner| {
        let pair = || (inner.clone().prop_map(Box::new), inner.clone().prop_map(Box::new));
        prop_oneof![
            1 => inner.clone().prop_map(|of| Number::Negated(Box::new(of))),
            4 => (operator.clone(), pair()).prop_map(|(operator, (a, b))| Number::Binary(operator, a, b)),
            1 => (any::<bool>(), pair()).prop_map(|(condition, (a, b))| {
                Number::Chosen(Box::new(Truth::Literal(condition)), a, b)
            }),
        ]
    })
    .boxed()
}

fn truths() -> BoxedStrategy<Truth> {
    let operator = prop::sample::select(vec!["<", "<=", "==", "!=", ">=", ">"]);
    let compared = (operator, numbers(), numbers())
        .prop_map(|(operator, a, b)| Truth::Compared(operator, Box::new(a), Box::new(b)));
    let leaf = prop_oneof![1 => any::<bool>().prop_map(Truth::Literal), 3 => compared];
    leaf.prop_recursive(4, 24, 2, |inner| {
        let pair = || (inner.clone().prop_map(Box::new), inner.clone().prop_map(Box::new));
        prop_oneof![
            inner.clone().prop_map(|of| Truth::Not(Box::new(of))),
            pair().prop_map(|(a, b)| Truth::Both(a, b)),
            pair().prop_map(|(a, b)| Truth::Either(a, b)),
        ]
    })
    .boxed()
}

fn runner(cases: u32) -> TestRunner {
    let config = Config {
        cases,
        failure_persistence: None,
        ..Config::default()
    };
    TestRunner::new_with_rng(config, TestRng::from_seed(RngAlgorithm::ChaCha, &[3; 32]))
}

#[test]
fn an_expression_has_the_value_of_its_tree() {
    let outcome = runner(3000).run(&truths(), |tree| {
        let text = tree.text();
        let program = Env::new()
            .compile(&text)
            .map_err(|error| TestCaseError::fail(format!("{text}: {error}")))?;
        let found = match Run::new().evaluate(&program) {
            Ok(Value::Bool(value)) => Some(value),
            Ok(other) => return Err(TestCaseError::fail(format!("{text} is {other:?}"))),
            Err(_) => None,
        };
        prop_assert_eq!(found, tree.value(), "{}", text);
        Ok(())
    });
    outcome.unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn nonsense_is_an_error_and_never_a_panic() {
    let words = prop::sample::select(vec![
        "a", "1", "1u", "0x", "1.", "'", "\"\"\"", "r'", "b'", "\\x", "(", ")", "[", "]", "{", "}", ".",
        ".?", ",", ":", "?", "+", "-", "!", "&&", "||", "==", " in ", "has(", "all(", "map(x,", "null", "é",
        "\0", "\n", "//", "[?", "`",
    ]);
    let outcome = runner(8000).run(&prop::collection::vec(words, 0..16), |words| {
        let text = words.concat();
        if let Ok(program) = Env::new().compile(&text) {
            let _ = Run::new().evaluate(&program);
        }
        Ok(())
    });
    outcome.unwrap_or_else(|failure| panic!("{failure}"));
}
