package mysqlsim

import (
	"strings"

	"resilver/watchdog/mysql/mysqlsim/sqleval"
)

// parser consumes the tokens of a statement.
type parser struct {
	text   string
	tokens []sqleval.Token // those that are left
}

func newParser(text string) (*parser, error) {
	text = strings.TrimRight(text, "; \t\n")
	tokens, err := sqleval.Tokenize(text)
	return &parser{text, tokens}, err
}

// accept consumes a sequence of keywords or symbols if all of them come next. "A|B" stands for either.
func (p *parser) accept(words ...string) bool {
	if len(p.tokens) < len(words) {
		return false
	}
	for i, word := range words {
		if !isKeyword(p.tokens[i], word) {
			return false
		}
	}
	p.tokens = p.tokens[len(words):]
	return true
}

func isKeyword(token sqleval.Token, alternatives string) bool {
	if token.Kind != sqleval.Word && token.Kind != sqleval.Symbol {
		return false
	}
	for word := range strings.SplitSeq(alternatives, "|") {
		if strings.EqualFold(token.Text, word) {
			return true
		}
	}
	return false
}

// next consumes one token. At the end it returns the zero token.
func (p *parser) next() (token sqleval.Token) {
	if len(p.tokens) > 0 {
		token, p.tokens = p.tokens[0], p.tokens[1:]
	}
	return token
}

// name consumes one token, and returns its text without quotes.
func (p *parser) name() string { return p.next().Text }

func (p *parser) isAt(kind sqleval.Kind) bool { return len(p.tokens) > 0 && p.tokens[0].Kind == kind }

// rest returns the text that is left, without consuming it.
func (p *parser) rest() string {
	if len(p.tokens) == 0 {
		return ""
	}
	return p.text[p.tokens[0].Offset:]
}

// expression consumes the text up to the next comma outside parentheses.
func (p *parser) expression() string { return p.consumeUntil(",") }

// textUntil consumes the text up to and including a keyword outside parentheses, and returns it without that keyword.
func (p *parser) textUntil(keyword string) string {
	text := p.consumeUntil(keyword)
	p.next()
	return text
}

func (p *parser) consumeUntil(keyword string) string {
	start := p.rest()
	for depth := 0; len(p.tokens) > 0 && (depth > 0 || !isKeyword(p.tokens[0], keyword)); {
		switch token := p.next(); {
		case isKeyword(token, "("):
			depth++
		case isKeyword(token, ")"):
			depth--
		}
	}
	return strings.TrimSpace(start[:len(start)-len(p.rest())])
}

// end returns an error unless all tokens have been consumed.
func (p *parser) end() error {
	if len(p.tokens) > 0 {
		return p.unexpected()
	}
	return nil
}

func (p *parser) unexpected() error { return unknown("the syntax at %.40q", p.rest()) }
