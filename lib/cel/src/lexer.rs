//! Splits CEL source text into tokens.

use crate::ast::Literal;
use crate::error::Issue;

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Token {
    Identifier(String),
    /// A field name in backquotes, which may contain characters that identifiers can't.
    Quoted(String),
    Literal(Literal),
    /// An operator, a bracket or the keyword `in`.
    Symbol(&'static str),
    End,
}

/// A token with its source position and text.
#[derive(Debug, Clone)]
pub(crate) struct Lexeme {
    pub at: u32,
    pub token: Token,
    pub text: String,
}

/// The operators and brackets. Longer ones come first, so that `<=` isn't read as `<`.
const SYMBOLS: [&str; 24] = [
    "==", "!=", "<=", ">=", "&&", "||", "<", ">", "+", "-", "*", "/", "%", "!", "?", ":", ".", ",", "(", ")",
    "[", "]", "{", "}",
];

pub(crate) fn lex(source: &str) -> Result<Vec<Lexeme>, Issue> {
    let chars: Vec<char> = source.chars().collect();
    let mut lexer = Lexer { chars: &chars, at: 0 };
    let mut found = Vec::new();
    loop {
        lexer.skip_blanks();
        let start = lexer.at;
        let token = lexer.token()?;
        let text: String = chars[start..lexer.at].iter().collect();
        let end = token == Token::End;
        found.push(Lexeme {
            at: position(start),
            token,
            text: if end { "<EOF>".to_owned() } else { text },
        });
        if end {
            return Ok(found);
        }
    }
}

fn position(index: usize) -> u32 {
    u32::try_from(index).unwrap_or(u32::MAX)
}

struct Lexer<'s> {
    chars: &'s [char],
    at: usize,
}

impl Lexer<'_> {
    fn peek(&self, ahead: usize) -> Option<char> {
        self.chars.get(self.at + ahead).copied()
    }

    fn skip_while(&mut self, matches: impl Fn(char) -> bool) {
        while self.peek(0).is_some_and(&matches) {
            self.at += 1;
        }
    }

    fn skip_blanks(&mut self) {
        while let Some(c) = self.peek(0) {
            if c == '/' && self.peek(1) == Some('/') {
                self.skip_while(|c| c != '\n');
            } else if matches!(c, ' ' | '\t' | '\r' | '\n' | '\u{c}') {
                self.at += 1;
            } else {
                return;
            }
        }
    }

    fn token(&mut self) -> Result<Token, Issue> {
        let start = self.at;
        let Some(first) = self.peek(0) else {
            return Ok(Token::End);
        };
        if let Some(literal) = self.text_literal()? {
            return Ok(Token::Literal(literal));
        }
        if first.is_ascii_alphabetic() || first == '_' {
            self.skip_while(|c| c.is_ascii_alphanumeric() || c == '_');
            let word: String = self.chars[start..self.at].iter().collect();
            return Ok(match word.as_str() {
                "in" => Token::Symbol("in"),
                "true" => Token::Literal(Literal::Bool(true)),
                "false" => Token::Literal(Literal::Bool(false)),
                "null" => Token::Literal(Literal::Null),
                _ => Token::Identifier(word),
            });
        }
        if first.is_ascii_digit() || (first == '.' && self.peek(1).is_some_and(|c| c.is_ascii_digit())) {
            return self.number().map(Token::Literal);
        }
        if first == '`' {
            return self.quoted();
        }
        for symbol in SYMBOLS {
            if symbol.chars().enumerate().all(|(i, c)| self.peek(i) == Some(c)) {
                self.at += symbol.len();
                return Ok(Token::Symbol(symbol));
            }
        }
        Err(Issue::syntax(
            position(start),
            format!("token recognition error at: '{first}'"),
        ))
    }

    fn quoted(&mut self) -> Result<Token, Issue> {
        let start = self.at;
        self.at += 1;
        let mut name = String::new();
        while let Some(c) = self.peek(0) {
            self.at += 1;
            match c {
                '`' if !name.is_empty() => return Ok(Token::Quoted(name)),
                c if c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-' | '/' | ' ') => name.push(c),
                _ => break,
            }
        }
        Err(Issue::syntax(position(start), "token recognition error at: '`'"))
    }

    fn number(&mut self) -> Result<Literal, Issue> {
        let start = self.at;
        let hexadecimal = self.peek(0) == Some('0') && matches!(self.peek(1), Some('x' | 'X'));
        let mut is_double = false;
        if hexadecimal {
            self.at += 2;
            self.skip_while(|c| c.is_ascii_hexdigit());
        } else {
            self.skip_while(|c| c.is_ascii_digit());
            if self.peek(0) == Some('.') && self.peek(1).is_some_and(|c| c.is_ascii_digit()) {
                is_double = true;
                self.at += 1;
                self.skip_while(|c| c.is_ascii_digit());
            }
            let sign = usize::from(matches!(self.peek(1), Some('+' | '-')));
            if matches!(self.peek(0), Some('e' | 'E'))
                && self.peek(1 + sign).is_some_and(|c| c.is_ascii_digit())
            {
                is_double = true;
                self.at += 1 + sign;
                self.skip_while(|c| c.is_ascii_digit());
            }
        }
        let text: String = self.chars[start..self.at].iter().collect();
        let (digits, radix) = if hexadecimal {
            (&text[2..], 16)
        } else {
            (&text[..], 10)
        };
        if is_double {
            let parsed = text.parse().ok().filter(|number: &f64| number.is_finite());
            return parsed
                .map(Literal::Double)
                .ok_or_else(|| Issue::new(position(start), "invalid double literal"));
        }
        if matches!(self.peek(0), Some('u' | 'U')) {
            self.at += 1;
            return u64::from_str_radix(digits, radix)
                .map(Literal::Uint)
                .map_err(|_| Issue::new(position(start), "invalid uint literal"));
        }
        // Accept `i64::MAX + 1` too: it is valid after a minus sign, which the parser checks.
        match u64::from_str_radix(digits, radix) {
            Ok(number) if number <= i64::MAX as u64 => Ok(Literal::Int(number.cast_signed())),
            Ok(LOWEST) => Ok(Literal::Int(i64::MIN)),
            _ => Err(Issue::new(position(start), "invalid int literal")),
        }
    }

    /// Reads a string or bytes literal, if one starts here.
    fn text_literal(&mut self) -> Result<Option<Literal>, Issue> {
        let start = self.at;
        let mut raw = false;
        let mut bytes = false;
        let mut length = 0;
        while let Some(c @ ('r' | 'R' | 'b' | 'B')) = self.peek(length) {
            let flag = if matches!(c, 'r' | 'R') {
                &mut raw
            } else {
                &mut bytes
            };
            if std::mem::replace(flag, true) {
                return Ok(None);
            }
            length += 1;
        }
        let Some(quote @ ('\'' | '"')) = self.peek(length) else {
            return Ok(None);
        };
        self.at += length + 1;
        let triple = self.peek(0) == Some(quote) && self.peek(1) == Some(quote);
        if triple {
            self.at += 2;
        }
        let mut content = Content::default();
        loop {
            let Some(c) = self.peek(0) else {
                return Err(Issue::syntax(
                    position(start),
                    "token recognition error: unterminated string literal",
                ));
            };
            if c == quote && (!triple || (self.peek(1) == Some(quote) && self.peek(2) == Some(quote))) {
                self.at += if triple { 3 } else { 1 };
                break;
            }
            if !triple && matches!(c, '\n' | '\r') {
                return Err(Issue::syntax(
                    position(start),
                    "token recognition error: newline in string literal",
                ));
            }
            self.at += 1;
            if c == '\\' && !raw {
                self.escape(bytes, &mut content)?;
            } else {
                content.push(c);
                if c == '\\' && self.peek(0) == Some(quote) {
                    // A raw string keeps both the backslash and the quote.
                    content.push(quote);
                    self.at += 1;
                }
            }
        }
        Ok(Some(if bytes {
            Literal::Bytes(content.0)
        } else {
            let text = String::from_utf8(content.0)
                .map_err(|_| Issue::syntax(position(start), "invalid string literal"))?;
            Literal::String(text)
        }))
    }

    fn escape(&mut self, bytes: bool, content: &mut Content) -> Result<(), Issue> {
        let start = self.at - 1;
        let unknown = || {
            Issue::new(
                position(start),
                "invalid string literal: unable to unescape string",
            )
        };
        let c = self.peek(0).ok_or_else(unknown)?;
        self.at += 1;
        let plain = match c {
            'a' => '\u{7}',
            'b' => '\u{8}',
            'f' => '\u{c}',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\u{b}',
            '\\' | '?' | '"' | '\'' | '`' => c,
            'x' | 'X' | 'u' | 'U' | '0'..='3' => {
                let (digits, radix) = match c {
                    'x' | 'X' => (2, 16),
                    'u' if !bytes => (4, 16),
                    'U' if !bytes => (8, 16),
                    '0'..='3' => {
                        self.at -= 1;
                        (3, 8)
                    }
                    _ => return Err(unknown()),
                };
                let mut code = 0;
                for _ in 0..digits {
                    let digit = self.peek(0).and_then(|c| c.to_digit(radix));
                    code = code * radix + digit.ok_or_else(unknown)?;
                    self.at += 1;
                }
                if bytes {
                    content.0.push(u8::try_from(code).map_err(|_| unknown())?);
                    return Ok(());
                }
                char::from_u32(code).ok_or_else(unknown)?
            }
            _ => return Err(unknown()),
        };
        content.push(plain);
        Ok(())
    }
}

/// The absolute value of `i64::MIN`.
const LOWEST: u64 = i64::MIN.unsigned_abs();

#[derive(Default)]
struct Content(Vec<u8>);

impl Content {
    fn push(&mut self, c: char) {
        self.0.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
    }
}
