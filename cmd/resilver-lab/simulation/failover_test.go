//go:build simulation

package simulation

import (
	"testing"
	"time"
)

func TestDeadPrimaryIsReplacedAndRejoins(t *testing.T) {
	onBothEngines(t, Setup{Servers: 3, SemiSync: Managed, Failover: true, VirtualIP: true}, func(c *Cluster) {
		db1 := c.Node("db1")
		db1.PowerCycle(time.Minute)
		c.AwaitNewPrimary(db1, 15*time.Second)
		if c.AwaitHealthy() == db1 {
			c.Failf("db1 is the primary again")
		}
	})
}
