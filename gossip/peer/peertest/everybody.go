// Package peertest has what tests of other packages need to open a peer port.
package peertest

import "time"

// Everybody is a peer.Membership that lets in whose certificate is good.
type Everybody struct{}

// Refuse refuses nobody.
func (Everybody) Refuse(string, time.Time) error { return nil }

// Member is anybody.
func (Everybody) Member(string) bool { return true }
