//go:build simulation

package simulation

import (
	"slices"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
)

// faultKind is something that can happen to a node for about the duration d.
type faultKind struct {
	effect      effect
	needsServer bool
	inject      func(s *schedule, n *Node, d time.Duration)
}

// effect is what the episodes choose a fault by.
type effect uint8

const (
	stopsWrites effect = 1 << iota // on the primary, it leads to a failover
	stopsHost                      // the sidecar stops with mysqld
	degrades                       // the node goes on working, but badly
	obstructs                      // it keeps a replica from replicating until somebody acts
	disturbs                       // none of these

	anyEffect = stopsWrites | degrades | obstructs | disturbs
)

var faultKinds = []faultKind{
	// Processes and hosts.
	{stopsWrites, true, func(_ *schedule, n *Node, d time.Duration) { n.KillServer(d) }},
	{stopsWrites, true, func(_ *schedule, n *Node, d time.Duration) { n.StopService(d) }},
	{stopsWrites, true, func(_ *schedule, n *Node, d time.Duration) { n.Freeze("mysqld", n.Mysqld, d) }},
	{stopsWrites | stopsHost, false, func(_ *schedule, n *Node, d time.Duration) { n.PowerCycle(d) }},
	{stopsWrites | stopsHost, false, (*schedule).suspend},
	{disturbs, false, func(_ *schedule, n *Node, d time.Duration) { n.KillSidecar(d) }},
	{disturbs, false, func(_ *schedule, n *Node, d time.Duration) { n.StopSidecar(d) }},
	{disturbs, false, func(_ *schedule, n *Node, d time.Duration) { n.Freeze("the sidecar", n.Sidecar, d) }},
	{disturbs, false, func(_ *schedule, n *Node, d time.Duration) { n.Freeze("the fence process", n.Supervisor, d) }},

	// The network.
	{stopsWrites, false, func(_ *schedule, n *Node, d time.Duration) { n.Isolate(d) }},
	{degrades, false, (*schedule).partition},
	{degrades, false, (*schedule).slowDown},
	{degrades, false, (*schedule).congest},

	// Clocks and disks.
	{degrades, false, (*schedule).stepClock},
	{degrades, false, (*schedule).fillDisk},
	{degrades, false, (*schedule).hangDisk},

	// Clients and operators.
	{disturbs, false, (*schedule).idle},
	{disturbs, true, (*schedule).switchOver},
	{disturbs, true, (*schedule).runCommand},
	{disturbs, true, (*schedule).takeBackupLock},
	{disturbs, true, (*schedule).stopThread},
	{obstructs, true, (*schedule).lockReplicationAccount},
	{obstructs, true, (*schedule).lockReplicationAccountEverywhere},

	// The data.
	{obstructs, false, (*schedule).purge},
	{disturbs, true, onOneReplica((*schedule).deleteRow)},
	{disturbs, true, onOneReplica((*schedule).insertRow)},
	{disturbs, true, onOneReplica((*schedule).commitErrant)},
	{disturbs, true, (*schedule).backUp},
}

func (s *schedule) suspend(n *Node, d time.Duration) {
	if chance(s.rand, 0.5) {
		s.note("%s is suspended for %s", n, d)
		n.Suspend(d)
	} else {
		s.note("the hypervisor pauses %s for %s", n, d)
		n.Pause(d)
	}
}

// someOthers returns at least one other member.
func (s *schedule) someOthers(n *Node) []*Node {
	others := n.Others()
	s.rand.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	return others[:pick(s.rand, 1, len(others), 1+s.rand.IntN(len(others)))]
}

func (s *schedule) partition(n *Node, d time.Duration) {
	ports := pick(s.rand, nil, nil, []uint16{sqlPort}, []uint16{peerPort}, []uint16{gossipPort}, []uint16{gossipPort, peerPort})
	n.Partition(s.someOthers(n), pick(s.rand, Both, Outgoing, Incoming), d, ports...)
}

func (s *schedule) slowDown(n *Node, d time.Duration) {
	n.Delay(s.someOthers(n), 0, pick(s.rand, 50*time.Millisecond, 500*time.Millisecond, 4*time.Second), d)
}

// congest delays what the node's sidecar sends to its peers, as when a clone fills a queue that replication does not use.
func (s *schedule) congest(n *Node, d time.Duration) {
	n.Delay(n.Others(), peerPort, s.between(3*time.Second, 10*time.Second).Round(time.Millisecond), d)
}

// maxClockStep keeps the certificates valid.
const maxClockStep = certificateAge - time.Hour

// stepClock makes a host's clock wrong, until NTP sets it right.
func (s *schedule) stepClock(n *Node, d time.Duration) {
	offset := pick(s.rand, 3*time.Second, 40*time.Second, time.Hour, 3*24*time.Hour) * pick[time.Duration](s.rand, -1, 1)
	switch s.rand.IntN(4) {
	case 0:
		offset = s.between(0, 2*maxClockStep).Round(time.Millisecond) - maxClockStep
	case 1:
		if !n.serverStartedAt.IsZero() { // an arbiter has no mysqld
			offset = n.serverStartedAt.Sub(machine.Now()) // a mysqld that starts now gets the start time of the last one
		}
	}
	if s.Replicas[s.Nodes[len(s.Nodes)-1].Name].Delay > 0 {
		offset = max(-time.Minute, min(offset, time.Minute)) // the servers would add it to the delay
	}
	s.note("the clock of %s is wrong by %s for %s", n, offset, d)
	n.SetClockOffset(offset)
	machine.After(d, func() {
		s.note("the clock of %s is right again", n)
		n.SetClockOffset(0)
	})
}

// someDisks returns the disk of state_dir, that of the datadir, or both.
func (s *schedule) someDisks(n *Node) (names string, disks []*machine.Disk) {
	all := []*machine.Disk{n.StateDisk, n.DataDisk}
	i := s.rand.IntN(3)
	return []string{"state_dir", "the datadir", "state_dir and the datadir"}[i], [][]*machine.Disk{all[:1], all[1:], all}[i]
}

func (s *schedule) fillDisk(n *Node, d time.Duration) {
	names, disks := s.someDisks(n)
	s.note("on %s, the disk of %s is full for %s", n, names, d)
	for _, disk := range disks {
		disk.Fill(d)
	}
}

func (s *schedule) hangDisk(n *Node, d time.Duration) {
	names, disks := s.someDisks(n)
	s.note("on %s, the disk of %s hangs for %s", n, names, d)
	for _, disk := range disks {
		disk.Hang(d)
	}
}

func (s *schedule) idle(_ *Node, d time.Duration) {
	s.note("the clients are idle for %s", d)
	s.clients.idleUntil = machine.Now().Add(d)
}

func (s *schedule) switchOver(n *Node, _ time.Duration) {
	args := []string{"switch"}
	if target := pick(s.rand, s.Nodes...); target != s.Primary() {
		args = append(args, target.Name)
	}
	if chance(s.rand, 0.7) {
		args = append(args, "--override", "followers")
	}
	if !n.Sidecar.Running() {
		n = s.Primary()
	}
	s.operate(func() { _, _ = n.Resilver(args...) })
}

func (s *schedule) stopThread(n *Node, d time.Duration) {
	thread := pick(s.rand, IOThread, SQLThread, SQLThread)
	s.operate(func() {
		n.StopThread(thread)
		s.Sleep(d)
		if chance(s.rand, 0.5) {
			n.StartThread()
		}
	})
}

// takeBackupLock blocks a replica's SQL thread, as a dump does.
func (s *schedule) takeBackupLock(n *Node, d time.Duration) {
	if n != s.Primary() {
		s.note("a dump locks %s for %s", n, min(d, operatorPatience))
		s.operate(func() { _ = n.SQL("FLUSH TABLES WITH READ LOCK", "SELECT SLEEP("+seconds(d)+")") })
	}
}

// lockReplicationAccount makes one server refuse the logins of replicas and sidecars, until the faults have ended.
func (s *schedule) lockReplicationAccount(n *Node, _ time.Duration) {
	s.operate(func() { _ = n.AlterReplicationAccount("ACCOUNT LOCK") })
	s.undo = append(s.undo, func() {
		s.Await("an operator has unlocked the account", recoveryTimeout, func() string {
			if err := n.AlterReplicationAccount("ACCOUNT UNLOCK"); err != nil {
				return err.Error()
			}
			return ""
		})
	})
}

func (s *schedule) lockReplicationAccountEverywhere(_ *Node, d time.Duration) {
	for _, n := range s.Nodes {
		s.lockReplicationAccount(n, d)
	}
}

var commands = [][]string{
	{"restart", "--all"},
	{"restart"},
	{"rebuild"},
	{"rejoin"},
	{"cancel"},
	{"drill"},
	{"scan"},
	{"doctor"},
	{"pause", "--reason", "maintenance", "--for", "1m"},
}

func (s *schedule) runCommand(n *Node, _ time.Duration) {
	args := slices.Clone(pick(s.rand, commands...))
	s.operate(func() { _, _ = n.Resilver(args...) })
}
