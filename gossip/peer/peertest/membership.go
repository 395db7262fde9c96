// Package peertest provides what the tests of other packages need to open a peer port. It imports no other package
// of this module.
package peertest

import "time"

// Everybody is a peer.Membership that admits every node with a valid certificate.
type Everybody struct{}

// CheckRevoked treats no certificate as revoked.
func (Everybody) CheckRevoked(string, time.Time) error { return nil }

// IsMember treats every node as a member.
func (Everybody) IsMember(string) bool { return true }
