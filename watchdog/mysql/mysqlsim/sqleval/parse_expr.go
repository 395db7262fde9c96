package sqleval

import (
	"slices"
	"strings"
)

type operator int

const (
	opLiteral     operator = iota
	opColumn               // qualifier.name
	opFirstColumn          // what SHOW ... LIKE matches
	opVariable             // qualifier is the scope
	opCall                 // name is a function or an operator
	opAggregate            // name is the function
	opAnd
	opOr
	opIn   // args[0] among the other args, or the rows of query
	opLike // text, pattern, escape character
	opCase // pairs of condition and result, then the default
	opRow
	opExists
	opSubquery
)

// expr is a node of an expression.
type expr struct {
	op              operator
	value           Value
	qualifier, name string
	args            []*expr
	query           *query
	distinct        bool
}

func literal(value Value) *expr { return &expr{op: opLiteral, value: value} }

func operation(op operator, args ...*expr) *expr { return &expr{op: op, args: args} }

func call(name string, args ...*expr) *expr { return &expr{op: opCall, name: name, args: args} }

func (p *parser) expression() *expr { return p.chain(opOr, "or", p.conjunction) }

func (p *parser) conjunction() *expr { return p.chain(opAnd, "and", p.negation) }

func (p *parser) chain(op operator, word string, operand func() *expr) *expr {
	args := []*expr{operand()}
	for p.accept(word) {
		args = append(args, operand())
	}
	if len(args) == 1 {
		return args[0]
	}
	return operation(op, args...)
}

func (p *parser) negation() *expr {
	if p.accept("not") {
		return call("not", p.negation())
	}

	left := p.arithmetic(0)
	for {
		next := p.predicate(left)
		if next == nil {
			return left
		}
		left = next
	}
}

// predicate reads a comparison of left, or returns nil if none is next.
func (p *parser) predicate(left *expr) *expr {
	if symbol := p.acceptAny("=", "<=>", "<>", "!=", "<", "<=", ">", ">="); symbol != "" {
		return call(symbol, left, p.arithmetic(0))
	}

	switch {
	case p.accept("is", "null"):
		return call("<=>", left, literal(nil))
	case p.accept("is", "not", "null"):
		return call("not", call("<=>", left, literal(nil)))
	case p.accept("not"):
		positive := p.predicate(left)
		if positive == nil {
			p.fail()
		}
		return call("not", positive)
	case p.accept("in"):
		if p.atSubquery() {
			return &expr{op: opIn, args: []*expr{left}, query: p.subquery()}
		}
		return operation(opIn, append([]*expr{left}, parenthesized(p, p.expression)...)...)
	case p.accept("between"):
		low := p.arithmetic(0)
		p.expect("and")
		return operation(opAnd, call(">=", left, low), call("<=", left, p.arithmetic(0)))
	case p.accept("like"):
		pattern, escape := p.arithmetic(0), `\`
		if p.accept("escape") {
			escape = p.take(String)
		}
		return operation(opLike, left, pattern, literal(escape))
	case p.accept("regexp"):
		return call("regexp_like", left, p.arithmetic(0))
	}
	return nil
}

// acceptAny consumes and returns the word that is next, or returns "".
func (p *parser) acceptAny(words ...string) string {
	i := slices.IndexFunc(words, p.peek(0).Is)
	if i < 0 {
		return ""
	}
	p.at++
	return words[i]
}

// precedence lists the arithmetic operators from the weakest to the strongest.
var precedence = [][]string{{"|"}, {"&"}, {"<<", ">>"}, {"+", "-"}, {"*", "/", "div", "%", "mod"}, {"^"}}

func (p *parser) arithmetic(level int) *expr {
	if level == len(precedence) {
		return p.unary()
	}

	left := p.arithmetic(level + 1)
	for {
		symbol := p.acceptAny(precedence[level]...)
		switch {
		case symbol == "":
			return left
		case p.accept("interval"):
			amount := call(symbol, literal(int64(0)), p.expression())
			left = call("timestampadd", literal(p.lowerName()), amount, left)
		default:
			left = call(symbol, left, p.arithmetic(level+1))
		}
	}
}

func (p *parser) unary() *expr {
	switch {
	case p.accept("-"):
		return call("-", literal(int64(0)), p.unary())
	case p.accept("!"):
		return call("not", p.unary())
	case p.accept("binary"):
		return call("cast as binary", p.unary())
	}

	e := p.primary()
	if p.accept("collate") {
		if strings.HasSuffix(p.lowerName(), "bin") {
			return call("cast as binary", e)
		}
		return call("cast as char", e)
	}
	return e
}

func (p *parser) primary() *expr {
	switch token := p.peek(0); {
	case token.Kind == Number:
		return literal(parseNumber(p.take(Number)))
	case token.Kind == String && !strings.ContainsRune(`'"`, rune(p.text[token.Offset])):
		return literal(binary(p.take(String)))
	case token.Kind == String:
		return literal(p.take(String))
	case token.Kind == Variable:
		return variable(strings.ToLower(p.take(Variable)))
	case token.Kind == Word && token.Text[0] == '_' && p.peek(1).Kind == String:
		return convert(p.lowerName()[1:], p.primary())
	case p.atSubquery():
		return &expr{op: opSubquery, query: p.subquery()}
	case token.Is("("):
		list := parenthesized(p, p.expression)
		if len(list) == 1 {
			return list[0]
		}
		return operation(opRow, list...)
	case p.accept("null"):
		return literal(nil)
	case p.accept("true"):
		return literal(int64(1))
	case p.accept("false"):
		return literal(int64(0))
	case p.accept("exists"):
		return &expr{op: opExists, query: p.subquery()}
	case p.accept("case"):
		return p.caseExpression()
	case token.Kind == Word && p.peek(1).Is("("):
		return p.function(p.lowerName())
	case p.accept("current_user"):
		return call("current_user")
	case token.Kind == Word && isReserved(token.Text):
		p.fail()
	}

	column := &expr{op: opColumn, name: p.name()}
	for p.accept(".") {
		column.qualifier, column.name = column.name, p.name()
	}
	return column
}

func variable(text string) *expr {
	name, system := strings.CutPrefix(text, "@@")
	if !system {
		return &expr{op: opVariable, qualifier: "user", name: text[1:]}
	}
	if scope, rest, _ := strings.Cut(name, "."); scope == "global" || scope == "session" {
		return &expr{op: opVariable, qualifier: scope, name: rest}
	}
	return &expr{op: opVariable, name: name}
}

// convert changes no bytes: all text is taken to be the same in every character set.
func convert(charset string, e *expr) *expr {
	if charset == "binary" {
		return call("cast as binary", e)
	}
	return call("cast as char", e)
}

func (p *parser) caseExpression() *expr {
	var subject *expr
	if !p.peek(0).Is("when") {
		subject = p.expression()
	}

	e := operation(opCase)
	for p.accept("when") {
		condition := p.expression()
		if subject != nil {
			condition = call("=", subject, condition)
		}
		p.expect("then")
		e.args = append(e.args, condition, p.expression())
	}

	otherwise := literal(nil)
	if p.accept("else") {
		otherwise = p.expression()
	}
	p.expect("end")
	e.args = append(e.args, otherwise)
	return e
}

func (p *parser) function(name string) *expr {
	p.expect("(")
	defer p.expect(")")

	switch name {
	case "count", "sum", "min", "max", "bit_xor", "group_concat":
		p.aggregates = true
		e := &expr{op: opAggregate, name: name, distinct: p.accept("distinct"), args: []*expr{literal(int64(1))}}
		if !p.accept("*") {
			e.args[0] = p.expression()
		}
		return e
	case "if":
		e := operation(opCase, commaList(p, p.expression)...)
		if len(e.args) != 3 {
			p.fail()
		}
		return e
	case "cast":
		e := p.expression()
		p.expect("as")
		e = call("cast as "+p.lowerName(), e)
		if p.peek(0).Is("(") {
			parenthesized(p, p.count)
		}
		return e
	case "convert":
		e := p.expression()
		p.expect("using")
		return convert(p.lowerName(), e)
	case "trim":
		if !p.accept("both") {
			return call(name, literal(" "), p.expression())
		}
		padding := p.expression()
		p.expect("from")
		return call(name, padding, p.expression())
	case "timestampdiff", "timestampadd":
		unit := literal(p.lowerName())
		p.expect(",")
		return call(name, append([]*expr{unit}, commaList(p, p.expression)...)...)
	}

	if p.peek(0).Is(")") {
		return call(name)
	}
	return call(name, commaList(p, p.expression)...)
}
