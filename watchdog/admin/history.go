package admin

import (
	"resilver/watchdog"
	"resilver/watchdog/state"
)

// cause is a state.Cause with null for what is absent.
type cause struct {
	Class  Text        `json:"class"`
	Reason Text        `json:"reason"`
	GTID   Text        `json:"gtid"`
	Since  state.Stamp `json:"since"`
}

func causeOf(c state.Cause) cause {
	return cause{Class: Text(c.Class), Reason: Text(c.Reason), GTID: Text(c.GTID), Since: c.Since}
}

// record is a watchdog.Record with null for what is absent.
type record struct {
	ID            string                  `json:"id"`
	Node          string                  `json:"node"`
	Trigger       string                  `json:"trigger"`
	By            Text                    `json:"by"`
	Cause         cause                   `json:"cause"`
	Donor         Text                    `json:"donor"`
	Method        Text                    `json:"method"`
	Token         uint64                  `json:"token"`
	Started       state.Stamp             `json:"started"`
	Ended         state.Stamp             `json:"ended"`
	Outcome       Text                    `json:"outcome"`
	Error         Text                    `json:"error"`
	Bytes         int64                   `json:"bytes"`
	OutageSeconds *float64                `json:"outage_seconds"`
	Backup        Text                    `json:"backup"`
	Steps         List[watchdog.StepTime] `json:"steps"`
	Guards        List[watchdog.Guard]    `json:"guards"`
	Archive       *watchdog.Archive       `json:"archive"`
	OnlyHere      *watchdog.OnlyHere      `json:"only_here"`
	Compared      *watchdog.Compared      `json:"compared"`
	Held          *watchdog.Held          `json:"held"`
	Repaired      *watchdog.Repaired      `json:"repaired"`
	Lost          List[string]            `json:"lost"`
	Extensions    *watchdog.Extensions    `json:"own"`
	DonorFault    Text                    `json:"donor_fault"`
	Untouched     bool                    `json:"untouched"`
}

// HistoryOf puts outcomes on the wire.
func HistoryOf(rs []watchdog.Record) any { return recordsOf(rs) }

func recordsOf(rs []watchdog.Record) List[record] {
	var out List[record]
	for _, r := range rs {
		out = append(out, record{
			ID: r.ID, Node: r.Node, Trigger: r.Trigger, By: Text(r.By), Cause: causeOf(r.Cause), Donor: Text(r.Donor),
			Method: Text(r.Method), Token: r.Token, Started: r.Started, Ended: r.Ended, Outcome: Text(r.Result()),
			Error: Text(r.Error), Bytes: r.Bytes, OutageSeconds: r.OutageSeconds, Backup: Text(r.Backup), Steps: r.Steps,
			Guards: r.Guards, Archive: r.Archive, OnlyHere: r.OnlyHere, Compared: r.Compared, Held: r.Held, Repaired: r.Repaired, Lost: r.Lost, Extensions: r.Extensions, DonorFault: Text(r.DonorFault), Untouched: r.Untouched,
		})
	}
	return out
}

// event is a watchdog.Event with null for what is absent.
type event struct {
	Time state.Stamp        `json:"time"`
	Node Text               `json:"node"`
	Kind watchdog.EventKind `json:"kind"`
	Text string             `json:"text"`
	Cure Text               `json:"cure"`
	ID   Text               `json:"id"`
}

func eventsOf(es []watchdog.Event) List[event] {
	var out List[event]
	for _, e := range es {
		out = append(out, event{Time: e.Time, Node: Text(e.Node), Kind: e.Kind, Text: e.Text, Cure: Text(e.Cure), ID: Text(e.ID)})
	}
	return out
}
