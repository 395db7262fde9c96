// Package historyloss detects that the primary lacks transactions that were once committed.
//
//	detector.go      the periodic check, and how a recorded loss is cleared (start here)
//	compare.go       compares the primary's GTID set with the saved one
//	origin.go        detects GTIDs that were reused while no sidecar was watching
//	contested.go     detects GTIDs that a restored primary reuses between two checks
//	lastwritable.go  what the primary had when it last took writes
//	accept.go        `resilver accept`: records the primary and the source of truth
//	survey.go        lists what `resilver accept` discards
//	discard.go       applies that list to this node
//	uncompared.go    compares a node that was down at that moment
//	state.go         the saved state, witness.json
//	newestbinlog.go  the binary log name by which other nodes detect a reset
//
// It reports a loss as a condition and changes no server. Of the healing packages it imports only
// those in healing/node.
package historyloss
