// Package peertest provides what the tests of other packages need to open a peer port. It imports no other package
// of this module.
package peertest

import "time"

// Everybody is a peer.Membership that lets in whose certificate is good.
type Everybody struct{}

// CheckRevoked refuses nobody.
func (Everybody) CheckRevoked(string, time.Time) error { return nil }

// IsMember is anybody.
func (Everybody) IsMember(string) bool { return true }
