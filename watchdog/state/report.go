package state

import (
	"iter"
	"slices"
	"time"
)

// Report is what a sidecar tells the others of its node, by gossip: short,
// and only a hint. Nothing that destroys data rests on it alone.
type Report struct {
	Node   string `json:"node"`
	Seq    uint64 `json:"seq"` // grows with each report of one incarnation
	Time   Stamp  `json:"time"`
	Zone   string `json:"zone,omitempty"`
	Health Health `json:"health"`
	Class  Class  `json:"class"`
	Reason ID     `json:"reason,omitempty"`
	// Conditions are all that it is in, but for what Progress tells; Outlook is what becomes of it,
	// and TableChecksum the table that has their words. Earlier releases go by Class and Reason, and by
	// DataDefect: what keeps its data from leading, where Reason tells of another thing.
	Conditions    []Condition `json:"is,omitempty"`
	Outlook       []Condition `json:"next,omitempty"`
	TableChecksum uint32      `json:"table,omitempty"`
	DataDefect    ID          `json:"doubt,omitempty"`
	Since         Stamp       `json:"since"`
	FaultGTID     string      `json:"fault_gtid,omitempty"`
	LagSeconds    *float64    `json:"lag"`
	Version       string      `json:"version,omitempty"`
	Flavor        string      `json:"flavor,omitempty"`
	Description               // for sidecars with another table, or none, and where conditions are too long: see Forms

	SQLAddress string `json:"sql,omitempty"` // host:port of its mysqld
	ServerUUID string `json:"uuid,omitempty"`
	// Source of its single channel: empty without one.
	SourceAddress string `json:"source,omitempty"`
	SourceUUID    string `json:"source_uuid,omitempty"`
	Channels      int    `json:"channels,omitempty"`
	Channel       string `json:"channel,omitempty"` // the name of that one
	BothStopped   bool   `json:"halted,omitempty"`  // both threads of that channel are stopped
	Writable      bool   `json:"writable,omitempty"`
	Promoted      bool   `json:"opened,omitempty"` // a statement has opened it to make it the primary
	// Epoch is that of the group's record of the primary before the server was looked at.
	Epoch uint64 `json:"epoch,omitempty"`
	// UptimeSeconds is for how many seconds the server has run, DowntimeSeconds for how many it had not answered before
	// that, and WritableSeconds since when a statement has had it accept writes. 0: not known, or not so.
	UptimeSeconds   float64 `json:"up,omitempty"`
	DowntimeSeconds float64 `json:"away,omitempty"`
	WritableSeconds float64 `json:"open,omitempty"`
	Offline         bool    `json:"offline,omitempty"` // offline_mode is on: clients are sent away
	Reachable       bool    `json:"reachable,omitempty"`
	MayDonate       bool    `json:"donor,omitempty"`
	// Executed may be left out where it is long; ask the node instead. LastGTIDs is there in
	// its place, see LastGTIDsOf.
	Executed  string    `json:"gtid,omitempty"`
	LastGTIDs string    `json:"newest,omitempty"`
	Log       string    `json:"log,omitempty"` // its newest binary log, and when that was begun
	Progress  *Progress `json:"rebuild,omitempty"`
	// Purges says, at the primary, which nodes will soon no longer find in its binary
	// logs what they lack, and when: see PurgeDeadline.
	Purges map[string]Stamp `json:"purges,omitempty"`
	// RowsVerifiedAt is since when all rows of a replica are known to be the primary's;
	// absent: they are not.
	RowsVerifiedAt Stamp `json:"rows_proven,omitzero"`
	// Dataless names the last of this server's errant GTIDs without data. It only prompts other
	// nodes to ask for the whole set.
	Dataless string `json:"dataless,omitempty"`
	// Readiness is the primary's forecast of a failover.
	Readiness *Readiness `json:"readiness,omitempty"`
	// NoData says that there is no server's data on this node yet: it waits for FirstStart.
	NoData bool `json:"no_data,omitempty"`
	// SemiSync is absent unless semi-sync needs attention on this node, and from older releases.
	SemiSync SemiSyncReport `json:"semi_sync,omitzero"`
}

// Report tells the others of a state, and of the look that it was made of. A server that does not
// answer keeps the source that it was last seen with, so that it still counts as a replica; but it
// is not reachable, and not writable.
func (m *Memory) Report(s State, progress *Progress, obs, last Observation, now time.Time) Report {
	known, cause := obs, s.Cause()
	if !obs.Reachable {
		known = last
	}
	r := Report{
		Time: StampOf(now), Health: s.WithProgress(progress).Health(), Class: cause.Class, Reason: cause.Reason, DataDefect: s.DataDefect().ID, Since: s.Since,
		Conditions: s.Conditions, TableChecksum: edition, FaultGTID: cause.GTID, LagSeconds: s.Lag.Seconds(), Progress: progress,
		Version: known.Version, Flavor: known.Flavor, SQLAddress: known.Address, ServerUUID: known.ServerUUID, Channels: len(known.Sources),
		Writable: obs.Writable(), Promoted: m.promotion.promoted, Offline: obs.OfflineMode, Reachable: obs.Reachable, Executed: obs.Executed,
	}
	if obs.Reachable {
		m.run.tell(&r, r.Time.Time)
		r.SemiSync = semiSyncReport(s, &obs)
	}
	if src := known.Source(); src != nil {
		r.SourceAddress, r.SourceUUID, r.Channel, r.BothStopped = src.Address(), src.UUID, src.Channel, obs.Reachable && src.BothStopped()
	}
	return r
}

// Describe is what a report says of its node: sentences as they have come, else its conditions in words.
// A rebuild under way says all by its progress.
func (r *Report) Describe() Description {
	if !r.SameTable() || r.Description != (Description{}) || r.Progress != nil {
		return r.Description
	}
	return State{Conditions: r.Conditions}.DescribeNode(r.Node, r.Outlook...)
}

// SameTable says that the sidecar which made it has this table of conditions.
func (r *Report) SameTable() bool { return r.TableChecksum == edition }

// Abbreviated is the report with no more than about so many bytes of each thing that it quotes.
func (r Report) Abbreviated(most int) Report {
	for _, list := range []*[]Condition{&r.Conditions, &r.Outlook} {
		*list = slices.Clone(*list)
		for i, c := range *list {
			(*list)[i].Quoted = Abbreviate(c.Quoted, most)
		}
	}
	return r
}

// inSentences is the report with sentences in the place of its outlook, and of what makes its
// conditions long.
func (r Report) inSentences() Report {
	r.Description, r.Outlook, r.Conditions = r.Describe(), nil, slices.Clone(r.Conditions)
	for i := range r.Conditions {
		r.Conditions[i].Quoted, r.Conditions[i].CustomHint = "", ""
	}
	return r.withoutWarnings()
}

// Variants are the report as gossip may send it, with less and less in them: it has to fit into a
// packet, or its node counts as silent. With sentences it is for a cluster in which somebody cannot
// word its conditions.
func (r Report) Variants(sentences bool) iter.Seq[Report] {
	return func(yield func(Report) bool) {
		var form Report
		for _, keeps := range []struct {
			quoted   int
			executed bool
		}{{maxQuoted, true}, {maxQuoted / 2, true}, {maxQuoted, false}, {maxQuoted / 2, false}, {maxQuoted / 5, false}, {0, false}} {
			if form = r; keeps.quoted < maxQuoted {
				form = r.Abbreviated(keeps.quoted)
			}
			if !keeps.executed {
				form.LastGTIDs, form.Executed = LastGTIDsOf(r.Executed, r.ServerUUID), ""
			}
			if sentences {
				form = form.inSentences()
			}
			if !yield(form) {
				return
			}
		}
		// Words go before conditions do, by which the others decide; class and reason tell the gravest.
		chief := r
		chief.Conditions, chief.Outlook = []Condition{State{Conditions: r.Conditions}.MainCondition()}, r.Outlook[:min(1, len(r.Outlook))]
		said := chief.Describe()
		form.Conditions, form.Outlook = nil, nil
		for _, c := range r.Conditions {
			form.Conditions = append(form.Conditions, Condition{ID: c.ID, Since: c.Since})
		}
		if r.Readiness != nil {
			form.Readiness = &Readiness{Ready: r.Readiness.Ready, Lossless: r.Readiness.Lossless, Candidates: r.Readiness.Candidates, Reason: Abbreviate(r.Readiness.Reason, maxQuoted/5)}
		}
		for _, form.Description = range []Description{{Detail: said.Plain, Hint: said.Hint}, {Detail: said.Plain}, {}} {
			if !yield(form) {
				return
			}
		}
		form.Conditions = nil
		yield(form)
	}
}
