//! Parses tokens into a syntax tree and expands macros. Follows the grammar `parser/gen/CEL.g4` of `cel-go`.
//!
//! The nesting depth is limited, so parsing and all later passes use a bounded stack for any input.

mod macros;

use crate::ast::{Element, Entry, Field, Kind, Literal, Node, Select, Struct};
use crate::decl::RESERVED;
use crate::error::Issue;
use crate::lexer::{Lexeme, Token, lex};

/// The maximum nesting depth of an expression, as in upstream.
pub(crate) const MAX_DEPTH: u16 = 250;
/// The maximum length of an expression in characters, as in upstream.
const MAX_LENGTH: usize = 100_000;

const EXPECTED_TOKENS: &str = "{'[', '{', '(', '.', '-', '!', 'true', 'false', 'null', NUM_FLOAT, NUM_INT, NUM_UINT, STRING, \
                          BYTES, IDENTIFIER}";

pub(crate) fn parse(source: &str) -> Result<Node, Issue> {
    let length = source.chars().count();
    if length > MAX_LENGTH {
        let message = format!("expression code point size exceeds limit: size: {length}, limit {MAX_LENGTH}");
        return Err(Issue::new(0, message));
    }
    let mut parser = Parser {
        lexemes: lex(source)?,
        next: 0,
        level: 0,
        negated: None,
    };
    let root = parser.expression()?;
    let rest = parser.peek();
    if rest.token != Token::End {
        let only = parser.lexemes.len() == parser.next + 2;
        let what = if only { "extraneous" } else { "mismatched" };
        return Err(Issue::syntax(
            rest.at,
            format!("{what} input '{}' expecting <EOF>", rest.text),
        ));
    }
    Ok(root)
}

struct Parser {
    lexemes: Vec<Lexeme>,
    next: usize,
    level: u16,
    /// The index of the last numeric literal that was merged with a preceding minus sign.
    negated: Option<usize>,
}

type Parsed = Result<Node, Issue>;

/// Returns the precedence and function name of a binary operator. `&&`, `||` and `?:` are parsed separately.
fn binary(token: &Token) -> Option<(u8, &'static str)> {
    let Token::Symbol(symbol) = token else {
        return None;
    };
    Some(match *symbol {
        "==" => (0, "_==_"),
        "!=" => (0, "_!=_"),
        "<" => (0, "_<_"),
        "<=" => (0, "_<=_"),
        ">" => (0, "_>_"),
        ">=" => (0, "_>=_"),
        "in" => (0, "@in"),
        "+" => (1, "_+_"),
        "-" => (1, "_-_"),
        "*" => (2, "_*_"),
        "/" => (2, "_/_"),
        "%" => (2, "_%_"),
        _ => return None,
    })
}

impl Parser {
    fn peek(&self) -> &Lexeme {
        &self.lexemes[self.next]
    }

    fn is(&self, symbol: &str) -> bool {
        matches!(self.peek().token, Token::Symbol(found) if found == symbol)
    }

    /// Consumes the next token if it is `symbol`, and returns its position.
    fn take(&mut self, symbol: &str) -> Option<u32> {
        self.is(symbol).then(|| self.advance().at)
    }

    fn advance(&mut self) -> Lexeme {
        let found = self.lexemes[self.next].clone();
        if found.token != Token::End {
            self.next += 1;
        }
        found
    }

    fn expect(&mut self, symbol: &str) -> Result<u32, Issue> {
        self.take(symbol).ok_or_else(|| {
            let found = self.peek();
            Issue::syntax(found.at, format!("missing '{symbol}' at '{}'", found.text))
        })
    }

    /// Creates a node, and fails if it exceeds the depth limit.
    fn make(at: u32, kind: Kind) -> Parsed {
        Self::bounded(Node::new(at, kind))
    }

    fn bounded(node: Node) -> Parsed {
        if node.depth > MAX_DEPTH {
            return Err(too_deep(node.at));
        }
        Ok(node)
    }

    fn expression(&mut self) -> Parsed {
        if self.level >= MAX_DEPTH {
            return Err(too_deep(self.peek().at));
        }
        self.level += 1;
        let parsed = self.conditional();
        self.level -= 1;
        parsed
    }

    fn conditional(&mut self) -> Parsed {
        let condition = self.logic(false)?;
        let Some(at) = self.take("?") else {
            return Ok(condition);
        };
        let yes = self.logic(false)?;
        self.expect(":")?;
        let no = self.expression()?;
        Self::make(at, Kind::Conditional(Box::new([condition, yes, no])))
    }

    /// Parses a chain of `&&` if `and` is true, otherwise a chain of `||`.
    fn logic(&mut self, and: bool) -> Parsed {
        let symbol = if and { "&&" } else { "||" };
        let first = self.term(and)?;
        let Some(at) = self.take(symbol) else {
            return Ok(first);
        };
        let mut terms = vec![first, self.term(and)?];
        while self.take(symbol).is_some() {
            terms.push(self.term(and)?);
        }
        Self::make(at, Kind::Logic(and, terms))
    }

    fn term(&mut self, and: bool) -> Parsed {
        if and {
            self.calculation(0)
        } else {
            self.logic(true)
        }
    }

    fn calculation(&mut self, lowest: u8) -> Parsed {
        let mut left = self.unary()?;
        while let Some((strength, function)) = binary(&self.peek().token).filter(|found| found.0 >= lowest) {
            let at = self.advance().at;
            let right = self.calculation(strength + 1)?;
            left = Self::bounded(Node::call(at, function, None, vec![left, right]))?;
        }
        Ok(left)
    }

    fn unary(&mut self) -> Parsed {
        for (symbol, function) in [("!", "!_"), ("-", "-_")] {
            let Some(at) = self.take(symbol) else {
                continue;
            };
            let mut count = 1;
            while self.take(symbol).is_some() {
                count += 1;
            }
            // A minus directly before a numeric literal is part of that literal.
            if symbol == "-"
                && matches!(
                    self.peek().token,
                    Token::Literal(Literal::Int(_) | Literal::Double(_))
                )
            {
                count -= 1;
                self.negate_literal();
            }
            let operand = self.member()?;
            return if count % 2 == 0 {
                Ok(operand)
            } else {
                Self::bounded(Node::call(at, function, None, vec![operand]))
            };
        }
        self.member()
    }

    fn negate_literal(&mut self) {
        self.negated = Some(self.next);
        match &mut self.lexemes[self.next].token {
            // The lexer has already stored 9223372036854775808 as `i64::MIN`, so that value stays unchanged.
            Token::Literal(Literal::Int(number)) => *number = number.checked_neg().unwrap_or(*number),
            Token::Literal(Literal::Double(number)) => *number = -*number,
            _ => {}
        }
    }

    fn member(&mut self) -> Parsed {
        let mut node = self.primary()?;
        loop {
            if let Some(at) = self.take(".") {
                let optional = self.take("?").is_some();
                let (name, quoted) = self.field_name()?;
                if !optional && !quoted && self.is("(") {
                    let open = self.advance().at;
                    let args = self.arguments()?;
                    node = Self::bounded(macros::member(open, &name, node, args)?)?;
                    continue;
                }
                node = Self::make(
                    at,
                    Kind::Select(Box::new(Select {
                        operand: node,
                        field: name,
                        test: false,
                        optional,
                    })),
                )?;
            } else if let Some(at) = self.take("[") {
                let function = if self.take("?").is_some() { "_[?_]" } else { "_[_]" };
                let index = self.expression()?;
                self.expect("]")?;
                node = Self::bounded(Node::call(at, function, None, vec![node, index]))?;
            } else if self.is("{")
                && let Some(name) = node.qualified_name()
            {
                node = self.structure(name)?;
            } else {
                return Ok(node);
            }
        }
    }

    fn field_name(&mut self) -> Result<(String, bool), Issue> {
        let found = self.advance();
        match found.token {
            Token::Identifier(name) => Ok((name, false)),
            Token::Quoted(name) => Ok((name, true)),
            _ => Err(not_a_name(&found)),
        }
    }

    fn primary(&mut self) -> Parsed {
        let found = self.advance();
        match found.token {
            Token::Literal(Literal::Int(i64::MIN)) if self.negated != self.next.checked_sub(1) => {
                Err(Issue::new(found.at, "invalid int literal"))
            }
            Token::Literal(literal) => Self::make(found.at, Kind::Literal(literal)),
            Token::Identifier(name) => self.named(found.at, name),
            Token::Symbol(".") => {
                let next = self.advance();
                match next.token {
                    Token::Identifier(name) => self.named(found.at, name),
                    _ => Err(not_a_name(&next)),
                }
            }
            Token::Symbol("(") => {
                let inner = self.expression()?;
                self.expect(")")?;
                Ok(inner)
            }
            Token::Symbol("[") => {
                let mut items = Vec::new();
                while !self.is("]") {
                    let optional = self.take("?").is_some();
                    let value = self.expression()?;
                    items.push(Element { value, optional });
                    if self.take(",").is_none() {
                        break;
                    }
                }
                self.expect("]")?;
                Self::make(found.at, Kind::List(items))
            }
            Token::Symbol("{") => self.map(found.at),
            _ => Err(Issue::syntax(
                found.at,
                format!("mismatched input '{}' expecting {EXPECTED_TOKENS}", found.text),
            )),
        }
    }

    fn named(&mut self, at: u32, name: String) -> Parsed {
        if RESERVED.contains(&name.as_str()) {
            return Err(Issue::new(at, format!("reserved identifier: {name}")));
        }
        if !self.is("(") {
            return Ok(Node::ident(at, &name));
        }
        let open = self.advance().at;
        let args = self.arguments()?;
        Self::bounded(macros::global(open, &name, args)?)
    }

    fn arguments(&mut self) -> Result<Vec<Node>, Issue> {
        let mut found = Vec::new();
        if self.take(")").is_some() {
            return Ok(found);
        }
        loop {
            found.push(self.expression()?);
            if self.take(",").is_none() {
                self.expect(")")?;
                return Ok(found);
            }
        }
    }

    fn map(&mut self, at: u32) -> Parsed {
        let mut entries = Vec::new();
        while !self.is("}") {
            let optional = self.take("?").is_some();
            let key = self.expression()?;
            self.expect(":")?;
            let value = self.expression()?;
            entries.push(Entry { key, value, optional });
            if self.take(",").is_none() {
                break;
            }
        }
        self.expect("}")?;
        Self::make(at, Kind::Map(entries))
    }

    fn structure(&mut self, type_name: String) -> Parsed {
        let at = self.expect("{")?;
        let mut fields = Vec::new();
        while !self.is("}") {
            let optional = self.take("?").is_some();
            let at = self.peek().at;
            let (name, _) = self.field_name()?;
            self.expect(":")?;
            let value = self.expression()?;
            fields.push(Field {
                at,
                name,
                value,
                optional,
            });
            if self.take(",").is_none() {
                break;
            }
        }
        self.expect("}")?;
        Self::make(at, Kind::Struct(Box::new(Struct { type_name, fields })))
    }
}

/// Returns the error for a dot that is followed by something other than a name.
fn not_a_name(found: &Lexeme) -> Issue {
    let message = format!("no viable alternative at input '.{}'", found.text);
    Issue::syntax(found.at, message)
}

fn too_deep(at: u32) -> Issue {
    Issue::new(at, format!("expression recursion limit exceeded: {MAX_DEPTH}"))
}

#[cfg(test)]
mod tests {
    use super::parse;
    use crate::ast::{Kind, Literal};

    fn literal(source: &str) -> Literal {
        match parse(source).expect(source).kind {
            Kind::Literal(literal) => literal,
            other => panic!("{source}: {other:?}"),
        }
    }

    #[test]
    fn literals_are_read() {
        for (source, expected) in [
            ("-1", Literal::Int(-1)),
            ("-9223372036854775808", Literal::Int(i64::MIN)),
            ("0xFF", Literal::Int(255)),
            ("7u", Literal::Uint(7)),
            ("1e3", Literal::Double(1000.0)),
            ("'\\u00e9\\n'", Literal::String("é\n".into())),
            ("r'\\d'", Literal::String("\\d".into())),
            ("'''a'b'''", Literal::String("a'b".into())),
            ("b'\\xff'", Literal::Bytes(vec![255])),
        ] {
            assert_eq!(literal(source), expected, "{source}");
        }
    }

    #[test]
    fn faults_are_named_with_their_place() {
        for (source, at, message) in [
            ("9223372036854775808", 0, "invalid int literal"),
            ("namespace", 0, "reserved identifier: namespace"),
            ("a b", 2, "Syntax error: extraneous input 'b' expecting <EOF>"),
            ("(1", 2, "Syntax error: missing ')' at '<EOF>'"),
            ("a # b", 2, "Syntax error: token recognition error at: '#'"),
            ("has(a)", 4, "invalid argument to has() macro"),
            ("[1].all(1, true)", 8, "argument must be a simple name"),
        ] {
            let issue = parse(source).expect_err(source);
            assert_eq!((issue.at, issue.message.as_str()), (at, message), "{source}");
        }
    }

    #[test]
    fn depth_is_bounded_whatever_is_nested() {
        let long = 20_000;
        for source in [
            "(".repeat(long),
            format!("a{}", ".a".repeat(long)),
            format!("1{}", "+1".repeat(long)),
            format!("a{}", "[0]".repeat(long)),
            "[".repeat(long),
            format!("{}1", "a?1:".repeat(long)),
        ] {
            assert!(parse(&source).is_err());
        }
        assert!(parse(&format!("{}true", "!".repeat(long))).is_ok());
        assert!(parse(&format!("true{}", "&& true".repeat(5000))).is_ok());
    }
}
