package lab

import (
	"cmp"
	"slices"
)

// Fault is one way to break the replication of a node, for real. Its tables and
// accounts are its own, so that what Repair passes over harms no other fault.
type Fault struct {
	Name    string
	Summary string // one line
	Only    string // the one engine that knows it; empty: both do
	inject  step
}

// Faults are all faults, by the order in which list-faults shows them.
func Faults() []Fault {
	var faults []Fault
	for _, d := range slices.Concat(rowFaults, columnFaults, tableFaults, objectFaults, accountFaults) {
		faults = append(faults, d.fault())
	}
	return slices.Concat(faults, threadFaults, sourceFaults, logFaults, relayFaults, settingFaults)
}

// divergence is a fault of what a replica has: statements on the replica alone,
// and then one on the primary that the replica cannot apply.
type divergence struct {
	name, summary string
	before        string // made on both
	local         string // on the replica alone
	primary       string // empty: the same as on the replica
	// The numbers of the error at which the replica stops; empty: this engine
	// goes on without a word.
	mysql, mariadb string
}

func (d divergence) fault() Fault {
	f := Fault{Name: d.name, Summary: d.summary, inject: steps(newRow, onPrimary(d.before), caughtUp,
		alone(d.local), onPrimary(cmp.Or(d.primary, d.local)), applierFails(d.mysql, d.mariadb))}
	switch {
	case d.mariadb == "":
		f.Only = MySQL
	case d.mysql == "":
		f.Only = MariaDB
	}
	return f
}
