package state

import "cmp"

// ThreadHolders says for what purpose, such as a scan, resilver has taken control of each replication thread and may
// keep it stopped. A field is empty if it has not.
type ThreadHolders struct {
	Receiver string `json:"io_thread,omitempty" api:"always,public"`
	Applier  string `json:"sql_thread,omitempty" api:"always,public"`
}

// hintThreadHeld replaces the advice to start a thread, which could disturb the holder or discard a relay log.
const hintThreadHeld = "wait until resilver starts replication again; if it stays stopped, the resilver log on {self} says why"

// Describe says which replication threads resilver has taken control of and why, as in "SQL thread held for a scan". It
// returns "" if there are none.
func (h ThreadHolders) Describe() string {
	receiver := "I/O thread held for a " + h.Receiver
	applier := "SQL thread held for a " + h.Applier

	switch {
	case h == ThreadHolders{}:
		return ""
	case h.Receiver == h.Applier:
		return "replication threads held for a " + h.Receiver
	case h.Applier == "":
		return receiver
	case h.Receiver == "":
		return applier
	}
	return receiver + ", " + applier
}

// markHeldThreads marks the conditions that are about a replication thread which resilver itself keeps stopped. It sets
// their By field to the purpose, such as a scan. Otherwise an operator would appear to have stopped the thread.
func (h ThreadHolders) markHeldThreads(conditions []Condition) {
	holders := map[ID]string{
		ReceiverStopped: h.Receiver,
		ApplierStopped:  h.Applier,
		ThreadsStopped:  cmp.Or(h.Receiver, h.Applier),
	}
	for i, c := range conditions {
		if holder, stopped := holders[c.ID]; stopped {
			conditions[i].By = holder
		}
	}
}

// isHeldThread reports whether c is about a replication thread that resilver itself keeps stopped. c.By then names the
// purpose, such as a scan.
func (c Condition) isHeldThread() bool {
	return c.By != "" && (c.ID == ReceiverStopped || c.ID == ApplierStopped || c.ID == ThreadsStopped)
}
