package state

import (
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
	// Conditions are all that it is in, but for what Progress tells. Earlier releases go by Class
	// and Reason, and by Doubt: what keeps its data from leading, where Reason tells of another thing.
	Conditions []Condition `json:"is,omitempty"`
	Doubt      ID          `json:"doubt,omitempty"`
	Since      Stamp       `json:"since"`
	FaultGTID  string      `json:"fault_gtid,omitempty"`
	LagSeconds *float64    `json:"lag"`
	Version    string      `json:"version,omitempty"`
	Flavor     string      `json:"flavor,omitempty"`
	Outlook

	SQLAddress string `json:"sql,omitempty"` // host:port of its mysqld
	ServerUUID string `json:"uuid,omitempty"`
	// Source of its single channel: empty without one.
	SourceAddress string `json:"source,omitempty"`
	SourceUUID    string `json:"source_uuid,omitempty"`
	Channels      int    `json:"channels,omitempty"`
	Channel       string `json:"channel,omitempty"` // the name of that one
	Halted        bool   `json:"halted,omitempty"`  // both threads of that channel are stopped
	Writable      bool   `json:"writable,omitempty"`
	Promoted      bool   `json:"opened,omitempty"` // a statement has opened it to make it the primary
	// Up is for how many seconds the server has run, Away for how many it had not answered before
	// that, and Open since when a statement has had it accept writes. 0: not known, or not so.
	Up        float64 `json:"up,omitempty"`
	Away      float64 `json:"away,omitempty"`
	Open      float64 `json:"open,omitempty"`
	Offline   bool    `json:"offline,omitempty"` // offline_mode is on: clients are sent away
	Reachable bool    `json:"reachable,omitempty"`
	MayDonate bool    `json:"donor,omitempty"`
	// Executed may be left out where it is long; ask the node instead. Newest is there in
	// its place, see NewestOf.
	Executed string    `json:"gtid,omitempty"`
	Newest   string    `json:"newest,omitempty"`
	Log      string    `json:"log,omitempty"` // its newest binary log, and when that was begun
	Progress *Progress `json:"rebuild,omitempty"`
	// Purges says, at the primary, which nodes will soon no longer find in its binary
	// logs what they lack, and when: see LostAt.
	Purges map[string]Stamp `json:"purges,omitempty"`
	// RowsProven is since when all rows of a replica are known to be the primary's;
	// absent: they are not.
	RowsProven Stamp `json:"rows_proven,omitzero"`
	// NoData says that there is no server's data on this node yet: it waits for FirstStart.
	NoData bool `json:"no_data,omitempty"`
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
		Time: StampOf(now), Health: s.During(progress).Health(), Class: cause.Class, Reason: cause.Reason, Doubt: s.Flaw().ID, Since: s.Since,
		FaultGTID: cause.GTID, LagSeconds: s.Lag.Seconds(), Progress: progress,
		Version: known.Version, Flavor: known.Flavor, SQLAddress: known.Address, ServerUUID: known.ServerUUID, Channels: len(known.Sources),
		Writable: obs.Writable(), Promoted: m.promotion.promoted, Offline: obs.OfflineMode, Reachable: obs.Reachable, Executed: obs.Executed,
	}
	for _, c := range s.Conditions { // its arguments change at each look, and may quote rows
		r.Conditions = append(r.Conditions, Condition{ID: c.ID, Since: c.Since})
	}
	if obs.Reachable {
		m.run.tell(&r, r.Time.Time)
	}
	if src := known.Source(); src != nil {
		r.SourceAddress, r.SourceUUID, r.Channel, r.Halted = src.Address(), src.UUID, src.Channel, obs.Reachable && src.Halted()
	}
	return r
}

// Outlook is what becomes of a node that is not well, for people. Sidecars of the last
// release tell all of it as Detail.
type Outlook struct {
	// Detail is what went wrong, and why the node is not rebuilt or when it is. It may
	// quote a server, and so a row.
	Detail string `json:"detail,omitempty"`
	// Plain is as much of that as quotes nobody: whoever asks may read it.
	Plain string `json:"plain,omitempty"`
	// Cure is what ends it: words and names of our own, commands between backquotes.
	Cure string `json:"cure,omitempty"`
}

// And goes on in words that quote nobody.
func (o Outlook) And(words string) Outlook {
	for _, text := range []*string{&o.Detail, &o.Plain} {
		if *text != "" && words != "" {
			*text += "; "
		}
		*text += words
	}
	return o
}
