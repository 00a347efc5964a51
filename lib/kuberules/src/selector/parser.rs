//! Parses label selector strings, with one token of lookahead.

use super::{Operator, Requirement, Selector};
use crate::names;

/// Why a text isn't a label selector, in upstream's words.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ParseError(String);

fn unexpected(found: &str, expected: &str) -> ParseError {
    ParseError(format!("found '{found}', expected: {expected}"))
}

fn invalid(field: &str, value: &str, reason: &str) -> ParseError {
    ParseError(format!(
        "{field}: Invalid value: {}: {reason}",
        names::quote(value)
    ))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Token {
    Error,
    End,
    Identifier,
    In,
    NotIn,
    Open,
    Close,
    Comma,
    Not,
    DoubleEquals,
    Equals,
    NotEquals,
    Greater,
    Less,
}

fn keyword(text: &str) -> Option<Token> {
    Some(match text {
        ")" => Token::Close,
        "," => Token::Comma,
        "!" => Token::Not,
        "==" => Token::DoubleEquals,
        "=" => Token::Equals,
        ">" => Token::Greater,
        "in" => Token::In,
        "<" => Token::Less,
        "!=" => Token::NotEquals,
        "notin" => Token::NotIn,
        "(" => Token::Open,
        _ => return None,
    })
}

fn is_special(c: char) -> bool {
    matches!(c, '=' | '!' | '(' | ')' | ',' | '>' | '<')
}

fn is_space(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\r' | '\n')
}

fn scan(text: &str) -> Vec<(Token, String)> {
    let mut tokens = Vec::new();
    let chars: Vec<char> = text.chars().collect();
    let mut i = 0;
    while i < chars.len() {
        let c = chars[i];
        if is_space(c) {
            i += 1;
        } else if is_special(c) {
            let one: String = c.to_string();
            let two: String = chars[i..chars.len().min(i + 2)].iter().collect();
            let (token, literal) = match (keyword(&two), keyword(&one)) {
                (Some(token), _) => (token, two),
                (None, Some(token)) => (token, one),
                (None, None) => (Token::Error, one),
            };
            i += literal.chars().count();
            tokens.push((token, literal));
        } else {
            let start = i;
            while i < chars.len() && !is_special(chars[i]) && !is_space(chars[i]) {
                i += 1;
            }
            let literal: String = chars[start..i].iter().collect();
            tokens.push((keyword(&literal).unwrap_or(Token::Identifier), literal));
        }
    }
    tokens.push((Token::End, String::new()));
    tokens
}

struct Parser {
    tokens: Vec<(Token, String)>,
    position: usize,
}

impl Parser {
    /// Peeks at the next token, treating the keywords `in` and `notin` as identifiers.
    fn peek(&self) -> (Token, &str) {
        let (token, literal) = &self.tokens[self.position.min(self.tokens.len() - 1)];
        match token {
            Token::In | Token::NotIn => (Token::Identifier, literal),
            token => (*token, literal),
        }
    }

    fn next(&mut self) -> (Token, String) {
        let (token, literal) = self.peek();
        let taken = (token, literal.to_owned());
        self.position += 1;
        taken
    }

    fn next_operator(&mut self) -> (Token, String) {
        let taken = self.tokens[self.position.min(self.tokens.len() - 1)].clone();
        self.position += 1;
        taken
    }

    fn requirement(&mut self) -> Result<Requirement, ParseError> {
        let (mut token, mut literal) = self.next();
        let absent = token == Token::Not;
        if absent {
            (token, literal) = self.next();
        }
        if token != Token::Identifier {
            return Err(unexpected(&literal, "identifier"));
        }
        let key = literal;
        if let Some(reason) = names::qualified_name(&key).into_iter().next() {
            return Err(invalid("key", &key, &reason));
        }
        if absent || matches!(self.peek().0, Token::End | Token::Comma) {
            let operator = if absent {
                Operator::DoesNotExist
            } else {
                Operator::Exists
            };
            return Ok(Requirement::new(&key, operator, [""; 0]));
        }
        let (token, literal) = self.next_operator();
        let operator = match token {
            Token::In => Operator::In,
            Token::NotIn => Operator::NotIn,
            Token::Equals => Operator::Equals,
            Token::DoubleEquals => Operator::DoubleEquals,
            Token::NotEquals => Operator::NotEquals,
            Token::Greater => Operator::GreaterThan,
            Token::Less => Operator::LessThan,
            _ => {
                return Err(unexpected(&literal, "in, notin, =, ==, !=, gt, lt"));
            }
        };
        let values = match operator {
            Operator::In | Operator::NotIn => self.values()?,
            _ => vec![self.exact_value()?],
        };
        let requirement = Requirement::new(&key, operator, values);
        check_values(&requirement)?;
        Ok(requirement)
    }

    fn values(&mut self) -> Result<Vec<String>, ParseError> {
        let (token, literal) = self.next();
        if token != Token::Open {
            return Err(ParseError(format!("found '{literal}' expected: '('")));
        }
        match self.peek() {
            (Token::Close, _) => {
                self.next();
                Ok(vec![String::new()])
            }
            (Token::Identifier | Token::Comma, _) => self.identifiers(),
            (_, literal) => Err(unexpected(literal, "',', ')' or identifier")),
        }
    }

    /// Parses a list of values, including the closing parenthesis. An omitted value is the empty string.
    fn identifiers(&mut self) -> Result<Vec<String>, ParseError> {
        let mut values = Vec::new();
        loop {
            match self.next() {
                (Token::Identifier, literal) => {
                    values.push(literal);
                    match self.next() {
                        (Token::Comma, _) => {}
                        (Token::Close, _) => return Ok(values),
                        (_, literal) => return Err(unexpected(&literal, "',' or ')'")),
                    }
                    if self.peek().0 == Token::Close {
                        self.next();
                        values.push(String::new());
                        return Ok(values);
                    }
                }
                (Token::Comma, _) => {
                    values.push(String::new());
                    if self.peek().0 == Token::Close {
                        self.next();
                        return Ok(values);
                    }
                }
                (_, literal) => return Err(unexpected(&literal, "',', or identifier")),
            }
        }
    }

    fn exact_value(&mut self) -> Result<String, ParseError> {
        if matches!(self.peek().0, Token::End | Token::Comma) {
            return Ok(String::new());
        }
        match self.next() {
            (Token::Identifier, literal) => Ok(literal),
            (_, literal) => Err(unexpected(&literal, "identifier")),
        }
    }
}

fn check_values(requirement: &Requirement) -> Result<(), ParseError> {
    let compares = matches!(requirement.operator, Operator::GreaterThan | Operator::LessThan);
    for (i, value) in requirement.values.iter().enumerate() {
        if compares && value.parse::<i64>().is_err() {
            let reason = "for 'Gt', 'Lt' operators, the value must be an integer";
            return Err(invalid("values[0]", value, reason));
        }
        if let Some(reason) = names::label_value(value).first() {
            return Err(invalid(
                &format!("values[{i}][{}]", requirement.key),
                value,
                reason,
            ));
        }
    }
    Ok(())
}

/// Parses a selector such as `a=b,c!=d,e in (f,g),h,!i` (`labels.Parse`).
///
/// # Errors
/// Fails if the text is malformed, or has an invalid key or value.
pub fn parse(text: &str) -> Result<Selector, ParseError> {
    let mut parser = Parser {
        tokens: scan(text),
        position: 0,
    };
    let mut requirements = Vec::new();
    loop {
        match parser.peek() {
            (Token::End, _) => break,
            (Token::Identifier | Token::Not, _) => {}
            (_, literal) => {
                return Err(unexpected(literal, "!, identifier, or 'end of string'"));
            }
        }
        let requirement = parser
            .requirement()
            .map_err(|why| ParseError(format!("unable to parse requirement: {why}")))?;
        requirements.push(requirement);
        match parser.next() {
            (Token::End, _) => break,
            (Token::Comma, _) => {
                let (token, literal) = parser.peek();
                if !matches!(token, Token::Identifier | Token::Not) {
                    return Err(unexpected(literal, "identifier after ','"));
                }
            }
            (_, literal) => return Err(unexpected(&literal, "',' or 'end of string'")),
        }
    }
    // Sort by key, as upstream does, so that equal selectors have the same form.
    requirements.sort_by(|a, b| a.key.cmp(&b.key));
    Ok(Selector {
        requirements,
        matches_nothing: false,
    })
}
