// Package peertest provides what the tests of other packages need to open a peer port. It imports no other package
// of this module.
package peertest

import "time"

// AdmitAll is a peer.Membership that admits every node with a valid certificate.
type AdmitAll struct{}

// CheckRevoked treats no certificate as revoked.
func (AdmitAll) CheckRevoked(string, time.Time) error { return nil }

// IsMember treats every node as a member.
func (AdmitAll) IsMember(string) bool { return true }
