package fence

import (
	"slices"
	"time"

	"resilver/watchdog/sys/proc"
)

// LeaseConfig describes the lease that the holders enforce.
type LeaseConfig struct {
	Node    string        `json:"node"`
	Epoch   uint64        `json:"epoch"`
	TTL     time.Duration `json:"ttl"`
	Process proc.Identity `json:"process"` // the mysqld to fence; its successor starts read-only
	Members []Member      `json:"members"` // includes this node
}

// Member is a node that votes on the lease. Addresses and UUID are empty while unknown.
type Member struct {
	Name        string `json:"name"`
	SidecarAddr string `json:"peer"`   // host:port of its sidecar
	MySQLAddr   string `json:"sql"`    // host:port of its mysqld
	ServerUUID  string `json:"server"` // its server_uuid
	Arbiter     bool   `json:"arbiter,omitempty"`
}

// RenewInterval returns how often a lease with the given TTL is renewed.
func RenewInterval(ttl time.Duration) time.Duration { return min(ttl/7, time.Second) }

// interval returns the time between two renewals of the lease.
func (c *LeaseConfig) interval() time.Duration { return RenewInterval(c.TTL) }

// fenceMargin is the remaining lease time at which the server is set read-only.
func (c *LeaseConfig) fenceMargin() time.Duration { return c.TTL / 3 }

// killMargin is the remaining lease time at which a server that may still be writable is killed. It includes 1% for
// clock drift.
func (c *LeaseConfig) killMargin() time.Duration { return c.interval()/2 + c.TTL/100 }

// Member returns the named member, or the zero Member if there is none or c is nil.
func (c *LeaseConfig) Member(name string) Member {
	if c == nil {
		return Member{}
	}
	if i := slices.IndexFunc(c.Members, func(m Member) bool { return m.Name == name }); i >= 0 {
		return c.Members[i]
	}
	return Member{}
}
