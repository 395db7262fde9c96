// Package state says what a node is: its role, its health, and all conditions that it is in.
// Assess makes that one value of a look at the server, the reports of the others, the group's
// record and a Memory. Who decides asks the value what it forbids (State.May) or which cure has
// its turn; class and reason are made of it for who speaks, and decide nothing.
//
// Where to look:
//   - state.go: the value, and what can be asked of it. conditiontable.go has a line for each
//     condition: what it forbids, which cures it has, as what it is offered, and its words.
//   - assess.go: the pass. look.go: what one look shows, with errortable.go and errors_*.go for
//     the numbers of errors, and surroundings.go for disks and managers. fault.go and lag.go: what
//     it means after the looks before. between.go: a server between two roles. ladder.go: which
//     cure has its turn.
//   - report.go: what a node tells the others; view.go: the cluster by these reports; told.go:
//     the state of another node, heard or asked, also of an earlier release.
//   - role.go, primary.go, promotion.go: who the primary is, by reports and by the group's record.
//   - serving.go: what load balancers are told; writes.go: where writes go; words.go: a state
//     in words; diagnosis.go: as class, reason and health.
//
// All of it is pure: values in, value out, no I/O and no clock but the now that it is given. It
// weighs no guard and chooses no donor: that is package watchdog.
package state
