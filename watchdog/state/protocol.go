package state

import "strings"

// Protocol numbers tell the release of a sidecar. Raise [CurrentProtocol] with each release series, and compare these
// numbers instead of probing a peer for a route, a field or a message.
const (
	// OutdatedProtocol is that of 0.4 and 0.5. In a [View] it stands for every release before 0.6.
	OutdatedProtocol = 8
	// PreviousProtocol is that of 0.6, the oldest release whose sidecars work together with this one's.
	PreviousProtocol = 9
	// CurrentProtocol is that of this release.
	CurrentProtocol = 10
)

// PreviousSeries is the release series that has [PreviousProtocol].
const PreviousSeries = "0.6"

// ProtocolOfVersion returns the protocol number of a sidecar that gossips only its version, as 0.6 and all earlier
// releases do. The version of those before 0.6 is a commit.
func ProtocolOfVersion(version string) int {
	if strings.HasPrefix(strings.TrimPrefix(version, "v"), PreviousSeries+".") {
		return PreviousProtocol
	}
	return OutdatedProtocol
}
