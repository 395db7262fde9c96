package state

import "cmp"

// ThreadHolders says for what purpose resilver holds each replication thread. A field is empty if it does not.
type ThreadHolders struct {
	Receiver string `json:"io_thread,omitempty" api:"always,public"`
	Applier  string `json:"sql_thread,omitempty" api:"always,public"`
}

// hintThreadHeld replaces the advice to start a thread, which could disturb the holder or discard a relay log.
const hintThreadHeld = "wait until resilver starts replication again; if it stays stopped, the resilver log on {self} says why"

// Describe returns the holds in a few words, or "".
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

// attribute names the holder in the conditions of stopped threads, which would otherwise appear to be an operator's.
func (h ThreadHolders) attribute(conditions []Condition) {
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

func (c Condition) isHeldThread() bool {
	return c.By != "" && (c.ID == ReceiverStopped || c.ID == ApplierStopped || c.ID == ThreadsStopped)
}
