package sqleval

import (
	"encoding/hex"
	"strings"
)

// Kind is the kind of a Token.
type Kind int

// The kinds of token.
const (
	Word       Kind = iota + 1 // a keyword or a bare name
	QuotedName                 // `name`
	String                     // 'text', "text", X'74' or 0x74
	Number                     // without a sign
	Symbol                     // an operator, punctuation, or the @ of user@host
	Variable                   // @name or @@scope.name, with the @ signs
)

// Token is a lexical unit of a statement.
type Token struct {
	Kind   Kind
	Text   string // without quotes and escapes
	Offset int    // of the first byte in the statement
	End    int    // offset after the last byte
}

// Is reports whether the token is the given keyword, in any case, or symbol.
func (t Token) Is(text string) bool {
	return (t.Kind == Word || t.Kind == Symbol) && strings.EqualFold(t.Text, text)
}

// Tokenize splits text into tokens. It drops comments, and reads the contents
// of an executable comment (/*! ... */) as SQL.
func Tokenize(text string) ([]Token, error) {
	tokens := make([]Token, 0, len(text)/4+1)
	executable := false

	for at := 0; at < len(text); {
		rest := text[at:]
		switch {
		case rest[0] <= ' ':
			at++
		case rest[0] == '#' || strings.HasPrefix(rest, "-- "):
			line, _, _ := strings.Cut(rest, "\n")
			at += len(line)
		case strings.HasPrefix(rest, "/*!") || strings.HasPrefix(rest, "/*M!"):
			executable = true
			at = span(text, at+strings.IndexByte(rest, '!')+1, isDigit)
		case executable && strings.HasPrefix(rest, "*/"):
			executable = false
			at += 2
		case strings.HasPrefix(rest, "/*"):
			comment, _, closed := strings.Cut(rest[2:], "*/")
			if !closed {
				return nil, unsupported("unterminated comment")
			}
			at += len(comment) + 4
		default:
			afterName := len(tokens) > 0 && tokens[len(tokens)-1].End == at && tokens[len(tokens)-1].Kind != Symbol
			token, err := scan(rest, afterName)
			if err != nil {
				return nil, err
			}
			token.Offset, token.End = at, at+token.End
			tokens = append(tokens, token)
			at = token.End
		}
	}
	return tokens, nil
}

// scan reads the token that begins text. Directly after a name, @ separates a
// user from a host.
func scan(text string, afterName bool) (Token, error) {
	prefix := func(kind Kind, end int) (Token, error) {
		return Token{Kind: kind, Text: text[:end], End: end}, nil
	}

	switch c := text[0]; {
	case c == '\'' || c == '"':
		return scanQuoted(text, String)
	case c == '`':
		return scanQuoted(text, QuotedName)
	case strings.HasPrefix(text, "x'") || strings.HasPrefix(text, "X'"):
		token, err := scanQuoted(text[1:], String)
		if err != nil {
			return token, err
		}
		return hexToken(token.Text, token.End+1)
	case strings.HasPrefix(text, "0x"):
		end := span(text, 2, isNameByte)
		return hexToken(text[2:end], end)
	case isDigit(c):
		end := numberLength(text)
		if end < len(text) && isNameByte(text[end]) {
			return prefix(Word, span(text, end, isNameByte))
		}
		return prefix(Number, end)
	case isNameByte(c):
		return prefix(Word, span(text, 0, isNameByte))
	case c == '@' && (!afterName || strings.HasPrefix(text, "@@")):
		return prefix(Variable, span(text, 0, func(c byte) bool { return isNameByte(c) || c == '.' || c == '@' }))
	}

	for _, symbol := range [...]string{"<=>", "<=", ">=", "<>", "!=", "<<", ">>", ":="} {
		if strings.HasPrefix(text, symbol) {
			return prefix(Symbol, len(symbol))
		}
	}
	return prefix(Symbol, 1)
}

func scanQuoted(text string, kind Kind) (Token, error) {
	var value strings.Builder
	for i := 1; i < len(text); i++ {
		c, more := text[i], i+1 < len(text)
		switch {
		case c == '\\' && kind == String && more:
			i++
			value.WriteString(unescape(text[i : i+1]))
		case c != text[0]:
			value.WriteByte(c)
		case more && text[i+1] == c:
			i++
			value.WriteByte(c)
		default:
			return Token{Kind: kind, Text: value.String(), End: i + 1}, nil
		}
	}
	return Token{}, unsupported("unterminated quote")
}

// unescape returns what a backslash and the given byte stand for.
func unescape(c string) string {
	if i := strings.Index("0bnrtZ", c); i >= 0 {
		return "\x00\b\n\r\t\x1a"[i : i+1]
	}
	if c == "%" || c == "_" {
		return `\` + c // kept for LIKE
	}
	return c
}

func hexToken(digits string, end int) (Token, error) {
	value, err := hex.DecodeString(strings.Repeat("0", len(digits)%2) + digits)
	if err != nil {
		return Token{}, unsupported("hexadecimal literal %q", digits)
	}
	return Token{Kind: String, Text: string(value), End: end}, nil
}

// numberLength returns the length of the unsigned number that begins text.
func numberLength(text string) int {
	end := span(text, 0, isDigit)
	if strings.HasPrefix(text[end:], ".") {
		end = span(text, end+1, isDigit)
	}
	if end == 0 || end+1 >= len(text) || text[end]|0x20 != 'e' {
		return end
	}

	exponent := end + 1
	if text[exponent] == '-' || text[exponent] == '+' {
		exponent++
	}
	if after := span(text, exponent, isDigit); after > exponent {
		return after
	}
	return end
}

// span returns the offset of the first byte from start on that is not accepted.
func span(text string, start int, accept func(byte) bool) int {
	for start < len(text) && accept(text[start]) {
		start++
	}
	return start
}

func isDigit(c byte) bool { return '0' <= c && c <= '9' }

func isNameByte(c byte) bool {
	return isDigit(c) || 'a' <= c|0x20 && c|0x20 <= 'z' || c == '_' || c == '$' || c >= 0x80
}
