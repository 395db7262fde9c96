package state

import (
	"cmp"
	"slices"
	"time"
)

// PrimaryFacts is what is known of the primary: its own report, some seconds
// old. Empty where there is none.
type PrimaryFacts struct {
	Node      string
	Server    string // its server_uuid
	LastGTIDs string // see LastGTIDsOf
	// Intermediate is the source that a replica of a replica has, and SourceLag how far that is
	// behind itself.
	Intermediate string
	SourceLag    Lag
}

// primaryFacts is what the reports say of where the primary stands, and of the way to it.
func primaryFacts(v View, s RoleVerdict) PrimaryFacts {
	n, ok := v.Nodes[s.Primary]
	if !ok || !n.Reachable || n.Node == v.Self {
		return PrimaryFacts{}
	}
	p := PrimaryFacts{Node: n.Node, Server: n.ServerUUID, LastGTIDs: cmp.Or(n.LastGTIDs, LastGTIDsOf(n.Executed, n.ServerUUID))}
	if source := SourceName(v, v.Self); source != n.Node {
		p.Intermediate = source
		if lag := v.Nodes[source].LagSeconds; lag != nil {
			p.SourceLag = Lag{Behind: time.Duration(*lag * float64(time.Second)), Known: true}
		}
	}
	return p
}

// behind is what the primary had written, some seconds ago each, and this server has not
// executed yet. The server's own estimate is that of its applier: 0 wherever nothing more
// arrives, whatever the reason.
type behind struct {
	server string // the primary's server_uuid
	newest string // what it had written last
	taken  string // the last of that which was taken into lacks
	lacks  []sight
	// before is how far this server was behind as an earlier process saw it last.
	before time.Duration
}

// sight is what the primary had written last at a time.
type sight struct {
	newest string
	at     time.Time
}

// mostSights bounds what is remembered of a long way back. It is thinned out then: a
// replica that is hours behind need not be told to the second.
const mostSights = 64

// follow takes in what the primary had, and drops what this server has by now.
func (b behind) follow(obs *Observation, p PrimaryFacts, now time.Time) behind {
	src := obs.Source()
	if src == nil {
		return behind{}
	}
	if p.LastGTIDs != "" {
		b = b.sees(p, src.AutoPosition, now)
	}
	for len(b.lacks) > 0 && obs.hasAll(b.lacks[0].newest) {
		b.lacks = b.lacks[1:]
	}
	if len(b.lacks) > mostSights {
		thin := b.lacks[:0:0]
		for i := 0; i < len(b.lacks); i += 2 {
			thin = append(thin, b.lacks[i])
		}
		b.lacks = thin
	}
	return b
}

// sees takes in one sight. With another primary, and one whose numbers went back, all begins
// anew. What is lacked at the first look was lacked before; but a replica that goes by
// positions may never have been told of it.
func (b behind) sees(p PrimaryFacts, byGTID bool, now time.Time) behind {
	at := now
	switch {
	case b.server == "":
		if b.server = p.Server; !byGTID {
			b.taken = p.LastGTIDs
		}
		at = now.Add(-b.before)
	case p.Server != b.server || !reaches(p.LastGTIDs, b.newest):
		b = behind{server: p.Server}
	}
	b.newest = p.LastGTIDs
	if p.LastGTIDs != b.taken && b.due(now) {
		b.taken, b.lacks = p.LastGTIDs, append(slices.Clip(b.lacks), sight{p.LastGTIDs, at})
	}
	return b
}

// due says that a sight is far enough from the last one, as seen over all that is lacked.
func (b behind) due(now time.Time) bool {
	n := len(b.lacks)
	return n == 0 || now.Sub(b.lacks[n-1].at) >= now.Sub(b.lacks[0].at)/mostSights
}

// lag is for how long the primary has had what this server lacks; 0 where it has all that
// is known of.
func (b behind) lag(now time.Time) time.Duration {
	if len(b.lacks) == 0 {
		return 0
	}
	return now.Sub(b.lacks[0].at)
}

// stallAfter is how long nothing arrives, though the source has more, before that is a
// fault. A receiver notices a dead connection by itself within a minute by default.
const stallAfter = 30 * time.Second

// flow is when something was received last, and when something was applied.
type flow struct {
	read              string
	received, applied time.Time
}

func (f flow) follow(obs *Observation, moved bool, now time.Time) flow {
	src := obs.Source()
	if src == nil {
		return flow{}
	}
	if f.received.IsZero() || src.Read != f.read || moved {
		f.read, f.received = src.Read, now
	}
	if f.applied.IsZero() || moved {
		f.applied = now
	}
	return f
}

// stalls says that the threads run, and nothing comes although the source has more. What
// was received and not applied yet, as behind a lock or within a long transaction, is no
// stall, nor is a source that lacks it itself. Connecting anew alone does not end one.
func (m *faultMemory) stalls(obs *Observation, p PrimaryFacts, now time.Time) bool {
	lag := m.behind.lag(now)
	if p.Intermediate != "" {
		lag -= p.SourceLag.Behind
	}
	if lag <= 0 || p.Intermediate != "" && !p.SourceLag.Known || obs.pending() {
		m.stalled = false
		return false
	}
	m.stalled = m.stalled || lag >= stallAfter && now.Sub(m.flow.received) >= stallAfter
	return m.stalled
}

// lag is how old the data are that this server has: by its own estimate, by what the
// primary had, and by what its source says of itself.
func (m *faultMemory) lag(obs *Observation, p PrimaryFacts, now time.Time) Lag {
	src := obs.Source()
	if src == nil || !src.Lag.Known {
		return Lag{}
	}
	return Lag{Behind: max(src.Lag.Behind, m.behind.lag(now), p.SourceLag.Behind), Known: true}
}

// lagging finds the condition of a replica whose threads run, if it has one.
func (m *faultMemory) lagging(obs *Observation, p PrimaryFacts, now time.Time, most time.Duration) []Condition {
	limit, lag := most+obs.Source().Delay, m.lag(obs, p, now).Behind
	still := min(now.Sub(m.flow.applied), lag)
	c := Condition{ID: Lagging, Lag: SecondsOf(lag), Limit: SecondsOf(limit)}
	switch {
	case most <= 0:
		return nil
	case m.stalls(obs, p, now):
		c = Condition{ID: Stalled, Thread: receiver, Span: SecondsOf(min(now.Sub(m.flow.received), m.behind.lag(now)))}
	case lag <= limit:
		return nil
	case p.Intermediate != "" && !p.SourceLag.Known:
		c.ID, c.Source = SourceNotReplicating, p.Intermediate
	case p.SourceLag.Behind > limit:
		c.Source, c.Span = p.Intermediate, SecondsOf(p.SourceLag.Behind)
	case still > limit && obs.pending():
		c.ID, c.Span = NoProgress, SecondsOf(still)
	}
	return []Condition{c}
}

// Lags are how far the replicas but one are behind, in seconds, where they replicate.
func (v View) Lags(except string, fresh time.Duration) map[string]float64 {
	out := map[string]float64{}
	for name, n := range v.Nodes {
		if name != except && n.Fresh(fresh) && n.LagSeconds != nil {
			out[name] = *n.LagSeconds
		}
	}
	return out
}
