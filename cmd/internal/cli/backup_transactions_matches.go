package cli

import (
	"fmt"
	"strings"

	"resilver/config/quote"
	"resilver/config/size"
)

// matchPrinter prints the matches of a search of a whole timeline as they are found, newest first. That search may take long,
// and the mistake is usually recent. Once it has printed --limit of them, it prints only DDL.
type matchPrinter struct {
	*transactionSearch
	progress *progressLine

	shown     []listedTransaction // oldest first
	hidden    int
	gtidWidth int
}

func (p *matchPrinter) add(t listedTransaction) {
	if len(p.shown) >= p.limit && !t.DDL {
		p.hidden++
		return
	}

	p.progress.erase()
	committed := t.Committed.In(zoneOf(p.target)).Format(zonedLayout)
	if len(p.shown) == 0 {
		p.gtidWidth = len(t.GTID)
		p.printf("\n%s\n", p.line(fmt.Sprintf("%-*s", len(committed), "COMMITTED"), "GTID", "SIZE", "ROWS", "CHANGES"))
	}
	p.printf("%s\n", p.line(committed, t.GTID, size.Text(t.Bytes), t.rowsText(), quote.Line(p.describe(t))))
	p.shown = append([]listedTransaction{t}, p.shown...)
}

func (p *matchPrinter) line(committed, gtid, bytes, rows, changes string) string {
	return strings.TrimRight(fmt.Sprintf("%s  %-*s  %-9s  %-7s  %s", committed, p.gtidWidth, gtid, bytes, rows, changes), " ")
}
