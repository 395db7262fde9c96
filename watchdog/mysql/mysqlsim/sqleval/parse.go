package sqleval

import (
	"slices"
	"strconv"
	"strings"
)

// query is one SELECT, or a UNION of several.
type query struct {
	with          []commonTable
	blocks        []*block
	order         []ordering
	offset, limit int // limit is -1 without LIMIT
}

// commonTable is a table that WITH defines.
type commonTable struct {
	name      string
	columns   []string
	recursive bool
	query     *query
}

// block is an operand of a UNION: a SELECT, or a query in parentheses.
type block struct {
	nested     *query
	unionAll   bool // how it is added to the blocks before it
	distinct   bool
	aggregates bool
	items      []item
	from       []source
	where      *expr
	groupBy    []*expr
	having     *expr
}

// item is an entry of a select list. Without an expression it is * or name.*.
type item struct {
	expr *expr
	name string
}

// source is a table of a FROM clause, and how it joins those before it.
type source struct {
	schema, name, alias string
	derived             *query
	left                bool
	on                  *expr
	using               []string
}

type ordering struct {
	expr       *expr
	descending bool
}

// parser is a recursive-descent parser. After its first error it is at the end
// of the input, so that every rule returns.
type parser struct {
	text       string
	tokens     []Token
	at         int
	err        error
	aggregates bool // the current SELECT has an aggregate function
}

func parse[T any](text string, rule func(*parser) T) (T, error) {
	tokens, err := Tokenize(text)
	p := &parser{text: text, tokens: tokens, err: err}

	tree := rule(p)
	p.accept(";")
	if p.at < len(p.tokens) {
		p.fail()
	}
	return tree, p.err
}

func (p *parser) fail() {
	if p.err == nil {
		near := ""
		if p.at < len(p.tokens) {
			near = p.text[p.peek(0).Offset:]
		}
		p.err = unsupported("syntax near %.40q", near)
	}
	p.at = len(p.tokens)
}

func (p *parser) peek(ahead int) Token {
	if p.at+ahead < len(p.tokens) {
		return p.tokens[p.at+ahead]
	}
	return Token{}
}

// accept consumes the given sequence of keywords and symbols, if it is next.
func (p *parser) accept(words ...string) bool {
	for i, word := range words {
		if !p.peek(i).Is(word) {
			return false
		}
	}
	p.at += len(words)
	return true
}

func (p *parser) expect(words ...string) {
	if !p.accept(words...) {
		p.fail()
	}
}

// take consumes a token of one of the given kinds, and returns its text.
func (p *parser) take(kinds ...Kind) string {
	token := p.peek(0)
	if !slices.Contains(kinds, token.Kind) {
		p.fail()
		return ""
	}
	p.at++
	return token.Text
}

func (p *parser) name() string { return p.take(Word, QuotedName) }

func (p *parser) lowerName() string { return strings.ToLower(p.name()) }

func (p *parser) count() int {
	n, err := strconv.Atoi(p.take(Number))
	if err != nil {
		p.fail()
	}
	return n
}

func commaList[T any](p *parser, rule func() T) []T {
	list := []T{rule()}
	for p.accept(",") {
		list = append(list, rule())
	}
	return list
}

// parenthesized reads a list in parentheses, which may be empty.
func parenthesized[T any](p *parser, rule func() T) []T {
	p.expect("(")
	if p.accept(")") {
		return nil
	}
	list := commaList(p, rule)
	p.expect(")")
	return list
}

func (p *parser) query() *query {
	q := &query{limit: -1}
	if p.accept("with") {
		recursive := p.accept("recursive")
		q.with = commaList(p, func() commonTable { return p.commonTable(recursive) })
	}

	q.blocks = []*block{p.block()}
	for p.accept("union") {
		all := p.accept("all")
		p.accept("distinct")
		next := p.block()
		next.unionAll = all
		q.blocks = append(q.blocks, next)
	}

	if p.accept("order", "by") {
		q.order = commaList(p, p.ordering)
	}
	if p.accept("limit") {
		q.limit = p.count()
		if p.accept(",") {
			q.offset, q.limit = q.limit, p.count()
		} else if p.accept("offset") {
			q.offset = p.count()
		}
	}

	if p.accept("for", "update") || p.accept("for", "share") || p.accept("lock", "in", "share", "mode") {
		p.accept("nowait")
	}
	return q
}

func (p *parser) subquery() *query {
	p.expect("(")
	q := p.query()
	p.expect(")")
	return q
}

func (p *parser) atSubquery() bool {
	return p.peek(0).Is("(") && (p.peek(1).Is("select") || p.peek(1).Is("with"))
}

func (p *parser) commonTable(recursive bool) commonTable {
	table := commonTable{name: p.lowerName(), recursive: recursive}
	if p.peek(0).Is("(") {
		table.columns = parenthesized(p, p.name)
	}
	p.expect("as")
	table.query = p.subquery()
	return table
}

func (p *parser) ordering() ordering {
	o := ordering{expr: p.expression()}
	o.descending = !p.accept("asc") && p.accept("desc")
	return o
}

func (p *parser) block() *block {
	if p.peek(0).Is("(") {
		return &block{nested: p.subquery()}
	}

	outer := p.aggregates
	p.aggregates = false

	p.expect("select")
	b := &block{distinct: p.accept("distinct")}
	p.accept("sql_no_cache")
	b.items = commaList(p, p.item)
	if p.accept("from") && !p.accept("dual") {
		b.from = p.sources()
	}
	if p.accept("where") {
		b.where = p.expression()
	}
	if p.accept("group", "by") {
		b.groupBy = commaList(p, p.expression)
	}
	if p.accept("having") {
		b.having = p.expression()
	}

	b.aggregates, p.aggregates = p.aggregates, outer
	return b
}

func (p *parser) item() item {
	if p.accept("*") {
		return item{}
	}
	if p.peek(1).Is(".") && p.peek(2).Is("*") {
		table := p.name()
		p.expect(".", "*")
		return item{name: table}
	}

	start := p.peek(0).Offset
	e := p.expression()
	if p.err != nil {
		return item{}
	}

	name := p.text[start:p.tokens[p.at-1].End]
	if e.op == opColumn {
		name = e.name
	}
	return item{expr: e, name: p.alias(name)}
}

// alias reads an optional alias.
func (p *parser) alias(otherwise string) string {
	if next := p.peek(0); p.accept("as") || next.Kind == QuotedName || next.Kind == Word && !isReserved(next.Text) {
		return p.take(Word, QuotedName, String)
	}
	return otherwise
}

func isReserved(word string) bool {
	switch strings.ToLower(word) {
	case "cross", "for", "force", "from", "group", "having", "ignore", "inner", "into", "join", "left", "limit", "lock",
		"natural", "on", "order", "right", "select", "straight_join", "union", "use", "using", "where":
		return true
	}
	return false
}

func (p *parser) sources() []source {
	sources := []source{p.source()}
	for {
		left := p.accept("left", "join") || p.accept("left", "outer", "join")
		joined := left || p.accept(",") || p.accept("join") || p.accept("inner", "join") || p.accept("cross", "join")
		if !joined {
			return sources
		}

		next := p.source()
		next.left = left
		if p.accept("on") {
			next.on = p.expression()
		} else if p.accept("using") {
			next.using = parenthesized(p, p.name)
		}
		sources = append(sources, next)
	}
}

func (p *parser) source() source {
	var s source
	if p.peek(0).Is("(") {
		s.derived = p.subquery()
	} else {
		s.name = p.lowerName()
		if p.accept(".") {
			s.schema, s.name = s.name, p.lowerName()
		}
	}

	s.alias = p.alias(s.name)
	if p.accept("force", "index") || p.accept("use", "index") || p.accept("ignore", "index") {
		parenthesized(p, p.name)
	}
	return s
}

func (p *parser) showClause() *expr {
	if p.accept("like") {
		return operation(opLike, &expr{op: opFirstColumn}, p.primary(), literal(`\`))
	}
	p.expect("where")
	return p.expression()
}
