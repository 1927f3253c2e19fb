//! Parses the subset of Lua that LUA records use: an expression, or variables followed by
//! `if … then return … end`.

use std::collections::HashMap;

use crate::merge::MAX_RULES;
use steerdns_config::foreign::value::MAX_NESTING_DEPTH;
use steerdns_config::text::wording::format_value;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum LuaExpr {
    Str(String),
    Number(f64),
    /// An identifier whose value is unknown here, such as `true`, `qname` or `bestwho`.
    Identifier(String),
    /// The values of a table, each with its key if it has one.
    Table(Vec<(Option<String>, LuaExpr)>),
    Call(String, Vec<LuaExpr>),
    Or(Box<LuaExpr>, Box<LuaExpr>),
    And(Box<LuaExpr>, Box<LuaExpr>),
    Equal(Box<LuaExpr>, Box<LuaExpr>),
}

impl LuaExpr {
    /// Returns the items of a Lua list (a table without keys) and of the lists in it. Any other expression
    /// counts as a list of one item.
    pub(super) fn flatten_lists(&self) -> Vec<&LuaExpr> {
        match self {
            LuaExpr::Table(entries) if entries.iter().all(|(key, _)| key.is_none()) => {
                entries.iter().flat_map(|(_, value)| value.flatten_lists()).collect()
            }
            other => vec![other],
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum LuaStatement {
    /// Each condition with its statements. `None` is the `else` branch.
    If(Vec<(Option<LuaExpr>, Vec<LuaStatement>)>),
    Return(LuaExpr),
}

/// Parses the snippet of a LUA record: an expression, or statements after a leading `;`. The error names the
/// unsupported construct.
pub(super) fn parse_snippet(text: &str) -> Result<Vec<LuaStatement>, String> {
    let mut parser =
        LuaParser { tokens: tokenize(text)?, pos: 0, depth: 0, variables: HashMap::new(), expr_count: 0 };
    let statements = match text.trim_start().starts_with(';') {
        true => {
            parser.pos = 1;
            parser.parse_variables()?;
            parser.parse_block()?
        }
        false => vec![LuaStatement::Return(parser.parse_expr()?)],
    };
    match parser.peek() {
        None => Ok(statements),
        Some(token) => Err(format!("unexpected {}", token.describe())),
    }
}

#[derive(Clone, Debug, PartialEq)]
enum LuaToken {
    Str(String),
    Number(f64),
    Identifier(String),
    Symbol(&'static str),
}

impl LuaToken {
    fn describe(&self) -> String {
        let source = match self {
            LuaToken::Str(text) => format!("'{text}'"),
            LuaToken::Number(number) => number.to_string(),
            LuaToken::Identifier(name) => name.clone(),
            LuaToken::Symbol(symbol) => (*symbol).into(),
        };
        format!("`{}`", format_value(&source))
    }
}

const SYMBOLS: [&str; 12] = ["==", "{", "}", "(", ")", "[", "]", ",", ";", "=", ":", "."];

/// Skips `--` comments. Does not interpret escapes in strings.
fn tokenize(text: &str) -> Result<Vec<LuaToken>, String> {
    let mut tokens = Vec::new();
    let mut rest = text.trim_start();

    while let Some(first) = rest.chars().next() {
        let len = if rest.starts_with("--") {
            rest.find('\n').unwrap_or(rest.len())
        } else if first == '\'' || first == '"' {
            let end = rest[1..].find(first).ok_or("unterminated string")?;
            tokens.push(LuaToken::Str(rest[1..=end].into()));
            end + 2
        } else if first.is_ascii_digit() {
            let end = rest.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(rest.len());
            let digits = &rest[..end];
            let number = digits.parse().map_err(|_| format!("invalid number `{}`", format_value(digits)))?;
            tokens.push(LuaToken::Number(number));
            end
        } else if first.is_ascii_alphabetic() || first == '_' {
            let end = rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(rest.len());
            tokens.push(LuaToken::Identifier(rest[..end].into()));
            end
        } else {
            let symbol = SYMBOLS
                .into_iter()
                .find(|symbol| rest.starts_with(symbol))
                .ok_or_else(|| format!("unexpected character `{}`", format_value(&first.to_string())))?;
            tokens.push(LuaToken::Symbol(symbol));
            symbol.len()
        };
        rest = rest[len..].trim_start();
    }
    Ok(tokens)
}

/// The maximum number of expressions in a snippet with variables. Each use of a variable counts its full
/// value, because variables can expand exponentially.
const MAX_EXPANDED_EXPRS: usize = 10_000;

/// Limits the length of an `or` or `and` chain. Each condition adds a nesting level, so an unbounded chain
/// would overflow the stack.
fn increment_chain_len(chain_len: usize) -> Result<usize, String> {
    if chain_len >= MAX_RULES {
        Err(format!("too many conditions (the maximum is {MAX_RULES})"))
    } else {
        Ok(chain_len + 1)
    }
}

struct LuaParser {
    tokens: Vec<LuaToken>,
    pos: usize,
    depth: usize,
    /// The value of each variable, and the number of expressions in it.
    variables: HashMap<String, (LuaExpr, usize)>,
    /// The number of expressions parsed so far.
    expr_count: usize,
}

impl LuaParser {
    fn peek(&self) -> Option<&LuaToken> {
        self.tokens.get(self.pos)
    }

    /// Consumes the next token if it is the punctuation or keyword `symbol`. Returns whether it did.
    fn consume_if(&mut self, symbol: &str) -> bool {
        let matches = match self.peek() {
            Some(LuaToken::Symbol(actual)) => *actual == symbol,
            Some(LuaToken::Identifier(actual)) => actual == symbol,
            _ => false,
        };
        self.pos += usize::from(matches);
        matches
    }

    fn expect_token(&mut self, symbol: &str) -> Result<(), String> {
        if self.consume_if(symbol) {
            return Ok(());
        }
        let found = self.peek().map_or("end of input".into(), LuaToken::describe);
        Err(format!("expected `{symbol}`, found {found}"))
    }

    /// Parses leading definitions such as `local ips = {…}`, for substitution in later expressions.
    fn parse_variables(&mut self) -> Result<(), String> {
        loop {
            while self.consume_if(";") {}
            let start = self.pos;
            let _ = self.consume_if("local");
            let (Some(LuaToken::Identifier(name)), Some(LuaToken::Symbol("="))) =
                (self.peek().cloned(), self.tokens.get(self.pos + 1))
            else {
                self.pos = start;
                return Ok(());
            };
            self.pos += 2;
            let before = self.expr_count;
            let value = self.parse_expr()?;
            self.variables.insert(name, (value, self.expr_count - before));
        }
    }

    /// Parses statements up to `end`, `else`, `elseif` or the end of the input.
    fn parse_block(&mut self) -> Result<Vec<LuaStatement>, String> {
        let mut statements = Vec::new();
        loop {
            if self.consume_if(";") {
                continue;
            }
            if self.consume_if("return") {
                statements.push(LuaStatement::Return(self.parse_expr()?));
                self.consume_if(";");
                return Ok(statements);
            }
            if !self.consume_if("if") {
                return Ok(statements);
            }

            self.enter_nesting()?;
            let mut arms = Vec::new();
            loop {
                let condition = self.parse_expr()?;
                self.expect_token("then")?;
                arms.push((Some(condition), self.parse_block()?));
                if self.consume_if("elseif") {
                    continue;
                }
                if self.consume_if("else") {
                    arms.push((None, self.parse_block()?));
                }
                self.expect_token("end")?;
                break;
            }
            self.depth -= 1;
            statements.push(LuaStatement::If(arms));
        }
    }

    fn enter_nesting(&mut self) -> Result<(), String> {
        self.depth += 1;
        if self.depth > MAX_NESTING_DEPTH {
            Err(format!("expressions are nested more than {MAX_NESTING_DEPTH} levels deep"))
        } else {
            Ok(())
        }
    }

    /// Parses a full expression: one or more operands joined by `or`, which has the lowest precedence.
    fn parse_expr(&mut self) -> Result<LuaExpr, String> {
        let mut expr = self.parse_and()?;
        let mut chain_len = 0;
        while self.consume_if("or") {
            chain_len = increment_chain_len(chain_len)?;
            expr = LuaExpr::Or(expr.into(), self.parse_and()?.into());
        }
        Ok(expr)
    }

    fn parse_and(&mut self) -> Result<LuaExpr, String> {
        let mut expr = self.parse_equality()?;
        let mut chain_len = 0;
        while self.consume_if("and") {
            chain_len = increment_chain_len(chain_len)?;
            expr = LuaExpr::And(expr.into(), self.parse_equality()?.into());
        }
        Ok(expr)
    }

    fn parse_equality(&mut self) -> Result<LuaExpr, String> {
        let expr = self.parse_primary()?;
        if self.consume_if("==") {
            Ok(LuaExpr::Equal(expr.into(), self.parse_primary()?.into()))
        } else {
            Ok(expr)
        }
    }

    fn parse_primary(&mut self) -> Result<LuaExpr, String> {
        self.enter_nesting()?;
        self.expr_count += 1;
        let token = self.peek().cloned().ok_or("unexpected end of input")?;
        self.pos += 1;

        let expr = match token {
            LuaToken::Str(text) => LuaExpr::Str(text),
            LuaToken::Number(number) => LuaExpr::Number(number),
            LuaToken::Symbol("{") => self.parse_table()?,
            LuaToken::Symbol("(") => {
                let inner = self.parse_expr()?;
                self.expect_token(")")?;
                inner
            }
            LuaToken::Identifier(name) if self.consume_if("(") => {
                let mut arguments = Vec::new();
                while !self.consume_if(")") {
                    arguments.push(self.parse_expr()?);
                    if !self.consume_if(",") {
                        self.expect_token(")")?;
                        break;
                    }
                }
                LuaExpr::Call(name, arguments)
            }
            // `pickclosest{…}` is `pickclosest({…})`.
            LuaToken::Identifier(name) if self.consume_if("{") => {
                LuaExpr::Call(name, vec![self.parse_table()?])
            }
            LuaToken::Identifier(name) => match self.variables.get(&name) {
                Some((value, size)) => {
                    self.expr_count += size;
                    if self.expr_count > MAX_EXPANDED_EXPRS {
                        return Err(format!("variables expand to more than {MAX_EXPANDED_EXPRS} values"));
                    }
                    value.clone()
                }
                None => LuaExpr::Identifier(name),
            },
            other => return Err(format!("unexpected {}", other.describe())),
        };

        self.depth -= 1;
        Ok(expr)
    }

    /// Parses the rest of a table, after its `{`.
    fn parse_table(&mut self) -> Result<LuaExpr, String> {
        let mut entries = Vec::new();
        while !self.consume_if("}") {
            let key = match (self.tokens.get(self.pos), self.tokens.get(self.pos + 1)) {
                (Some(LuaToken::Identifier(name)), Some(LuaToken::Symbol("="))) => {
                    let name = name.clone();
                    self.pos += 2;
                    Some(name)
                }
                (Some(LuaToken::Symbol("[")), Some(LuaToken::Str(text))) => {
                    let text = text.clone();
                    self.pos += 2;
                    self.expect_token("]")?;
                    self.expect_token("=")?;
                    Some(text)
                }
                _ => None,
            };
            entries.push((key, self.parse_expr()?));
            if !self.consume_if(",") && !self.consume_if(";") {
                self.expect_token("}")?;
                break;
            }
        }
        Ok(LuaExpr::Table(entries))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn parses_examples_from_the_powerdns_manual() {
        for text in [
            "ifportup(443, {'192.0.2.1', '192.0.2.2'}, {selector='pickclosest'})",
            ";if(continent('EU')) then return {'192.0.2.1'} else return {'192.0.2.2'} end",
            ";if country{'US', 'CA'} and asnum(64500) then return 'a' elseif countryCode() == 'DE' then return 'b' end return 'c'",
            ";local ips = {'192.0.2.1'} options={interval=8}; return ifportup(443, ips, options)",
            "ifurlextup({{['192.168.0.1']='https://example.com/',['192.168.0.2']='https://example.com/404'}})",
        ] {
            parse_snippet(text).unwrap();
        }
        assert_eq!(parse_snippet("a(").unwrap_err(), "unexpected end of input");
        assert!(parse_snippet(";for x in y").is_err() && parse_snippet("a 'b'").is_err());
        let [LuaStatement::Return(LuaExpr::Call(_, arguments))] =
            &parse_snippet(";a = 'b' return f(a)").unwrap()[..]
        else {
            panic!()
        };
        assert_eq!(arguments[..], [LuaExpr::Str("b".into())]);
    }

    proptest! {
        #[test]
        fn parsing_never_panics(text in "(if|then|return|end|or|and|not|[a-z]{1,3}|'[a-z]*'|[0-9.]+|[\"{}()\\[\\],;=é ]){0,60}") {
            let _ = parse_snippet(&text);
            let _ = parse_snippet(&format!(";{text}"));
        }
    }
}
