package cli

import (
	"cmp"
	"slices"
	"strconv"

	"resilver/healing/backup"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/state"
)

// listedTransaction is a transaction in `backup transactions`.
type listedTransaction struct {
	GTID         string      `json:"gtid"`
	Committed    state.Stamp `json:"committed"`
	Bytes        int64       `json:"bytes"`
	Rows         *int64      `json:"rows"` // see binlog.Listed
	Descriptions []string    `json:"changes"`
	DDL          bool        `json:"ddl"`

	index       int  // among all that match
	isTarget    bool // --gtid names it
	afterCentre bool // it is the target, or follows it
}

// target returns the target of a restore that stops before the transaction.
func (t listedTransaction) target() backup.Target {
	gtid, _ := gtidset.ParseGTID(t.GTID) // it was formatted from one
	return backup.Target{Before: gtid}
}

func (t listedTransaction) rowsText() string {
	if t.Rows == nil {
		return "-"
	}
	return strconv.FormatInt(*t.Rows, 10)
}

// pickedTransactions is the choice of a transactionPicker.
type pickedTransactions struct {
	Transactions []listedTransaction `json:"transactions"`
	LeftOut      int                 `json:"left_out"`
	LeftOutDDL   int                 `json:"left_out_ddl"`
	// LargestLeftOut is set if that is more than twice as large as any that is listed. A mass DELETE may look like this.
	LargestLeftOut *listedTransaction `json:"largest_left_out"`
}

// transactionPicker chooses which of a period's transactions to show. Its memory does not grow with their number.
type transactionPicker struct {
	limit int

	total, totalDDL int
	afterCentre     int // how many of them
	// candidates has the nearest transactions on each side of the centre, separately for DDL and others.
	candidates map[candidateKind][]listedTransaction
	largest    listedTransaction
}

type candidateKind struct{ ddl, afterCentre bool }

// add takes the transaction that precedes all that it has.
func (p *transactionPicker) add(t listedTransaction) {
	p.total++
	t.index = -p.total // until pick knows their number
	if t.DDL {
		p.totalDDL++
	}
	if t.Bytes > p.largest.Bytes {
		p.largest = t
	}

	if p.candidates == nil {
		p.candidates = map[candidateKind][]listedTransaction{}
	}
	kind := candidateKind{t.DDL, t.afterCentre}
	switch list := p.candidates[kind]; {
	case t.afterCentre:
		p.afterCentre = p.total
		p.candidates[kind] = append(list[max(0, len(list)+1-p.limit):], t)
	case len(list) < p.limit:
		p.candidates[kind] = append(list, t)
	}
}

// pick returns the transactions to show in their order, and counts the others. It prefers the target, then DDL, and then
// the nearest.
func (p *transactionPicker) pick() pickedTransactions {
	list := []listedTransaction{}
	for _, candidates := range p.candidates {
		list = append(list, candidates...)
	}
	for i := range list {
		list[i].index += p.total
	}
	centre := p.total - p.afterCentre // the index of the first transaction after it
	priority := func(t listedTransaction) int {
		switch {
		case t.isTarget:
			return 0
		case t.DDL:
			return 1
		}
		return 2
	}
	distance := func(t listedTransaction) int { return max(t.index-centre, centre-1-t.index) }
	slices.SortFunc(list, func(a, b listedTransaction) int {
		return cmp.Or(priority(a)-priority(b), distance(a)-distance(b), b.index-a.index)
	})
	list = list[:min(len(list), p.limit)]
	slices.SortFunc(list, func(a, b listedTransaction) int { return a.index - b.index })

	out := pickedTransactions{Transactions: list, LeftOut: p.total - len(list), LeftOutDDL: p.totalDDL}
	var largestShown int64
	for _, t := range list {
		if t.DDL {
			out.LeftOutDDL--
		}
		largestShown = max(largestShown, t.Bytes)
	}
	if p.largest.Bytes > 2*largestShown {
		out.LargestLeftOut = &p.largest
	}
	return out
}
