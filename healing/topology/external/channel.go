// Package external tracks a channel through which the primary replicates from a server outside the cluster, as
// during a migration.
//
// While its node is the primary, probes report that channel as [state.Observation.External]. All other code
// therefore sees a primary without a source, and leaves the channel alone. Once another node is the primary, this
// package stops the channel, saves its position and removes it. What remains is an ordinary former primary, perhaps
// with errant transactions. The channel is never moved to the new primary, and its errors are never repaired.
package external

import (
	"net"
	"strconv"

	"resilver/watchdog/state"
)

// Channel is what is saved about the external source. It holds no password, and is zero if there is no such source.
type Channel struct {
	Name string `json:"channel"`
	Host string `json:"host"`
	Port int    `json:"port"`
	User string `json:"user"`
	// Started is true unless both threads were stopped when the primary was last seen writable.
	Started bool `json:"started"`
	// Run is the mysqld process that was seen then.
	state.Run
	// Final is zero until resilver has stopped the channel on a former primary.
	Final Position `json:"final,omitzero"`
}

// Position is how far a channel has applied its source's transactions.
type Position struct {
	At           state.Stamp `json:"at"`
	Log          string      `json:"log_file"`
	LogPosition  string      `json:"log_position"`
	GTIDs        string      `json:"gtid_executed"`
	AutoPosition bool        `json:"auto_position"`
	Filters      string      `json:"filters,omitempty"`
}

// exists reports whether c describes a channel, rather than being the zero Channel.
func (c Channel) exists() bool { return c.Host != "" }

// finished reports whether resilver has stopped the channel on a former primary, and saved its final position.
func (c Channel) finished() bool { return !c.Final.At.IsZero() }

func (c Channel) address() string { return net.JoinHostPort(c.Host, strconv.Itoa(c.Port)) }

// matches reports whether src, which may be nil, is this channel.
func (c Channel) matches(src *state.SourceStatus) bool {
	return c.exists() && src != nil && src.Channel == c.Name && src.Host == c.Host && src.Port == c.Port
}

// coordinates returns file:offset in the source's binary logs, or "" if they are unknown.
func (p Position) coordinates() string {
	if p.Log == "" {
		return ""
	}
	return p.Log + ":" + p.LogPosition
}
