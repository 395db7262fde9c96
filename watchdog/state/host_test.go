package state

import (
	"strings"
	"testing"
)

// TestHostFaultExplainsAHangingServer checks that findings from the file systems and the service manager become the
// reason for a server or thread that hangs, and cause no rebuild.
func TestHostFaultExplainsAHangingServer(t *testing.T) {
	full := Disk{Path: "/srv/relay", Contents: []string{"relay logs"}, Free: 4096, Size: 20 << 30}
	frozen := Disk{Path: "/srv/db", Contents: []string{"the data"}, ReadOnly: true}
	disks := func(d ...Disk) *HostStatus { return &HostStatus{Disks: d} }
	manager := func(m ServiceStatus) *HostStatus { return &HostStatus{Service: &m} }
	down, hung := Observation{Failure: FailureDown, Err: "refused"}, Observation{Failure: FailureHung, Err: "late"}
	torn := observation(onApplier(1594, "Relay log read failure"))
	for _, c := range []struct {
		name   string
		obs    Observation
		around *HostStatus
		class  Class
		reason ID
		words  string
	}{
		{"hangs on a full disk", hung, disks(full), ClassResource, DiskFull, "/srv/relay (relay logs) is full: 4.0 KiB free of 20.0 GiB"},
		{"died on a full disk", down, disks(full), ClassUnreachable, DiskFull, "is full"},
		{"a primary whose commits wait", Observation{Reachable: true, Flavor: "mysql"}, disks(full), ClassHealthy, DiskFull, "is full"},
		{"the graver of two", hung, disks(frozen, full), ClassResource, DiskReadOnly, "is full"},
		{"no inode", hung, disks(Disk{Path: "/srv", NoInodes: true}), ClassResource, DiskFull, "run out of inodes"},
		{"a dead file server", hung, disks(Disk{Path: "/srv", Unresponsive: true}), ClassResource, DiskUnresponsive, "is not responding"},
		{"a thread on a read-only disk", torn, disks(frozen), ClassResource, DiskReadOnly, "Relay log read failure"},
		{"lost rows beside a full disk", observation(onApplier(1032, "Can't find record in 'a'")), disks(full), ClassDivergent, RowMissing, "record"},
		{"hangs for another reason", hung, disks(), ClassUnknown, ProbeTimedOut, "late"},
		{"killed for want of memory", down, manager(ServiceStatus{OutOfMemory: true, LastExit: "signal: killed"}), ClassUnreachable, OutOfMemory, "out-of-memory killer"},
		{"refused its start", down, manager(ServiceStatus{StartRefusal: "half a swap"}), ClassUnreachable, StartRefused, "half a swap"},
		{"dies at each start", down, manager(ServiceStatus{PID: 7, Crashes: 3, LastExit: "exit status 1", LoggedErrors: "unknown variable"}), ClassUnreachable, ServerCrashed, "(exit status 1), 3 times in a row: unknown variable"},
		{"was shut down", down, manager(ServiceStatus{ShutdownReason: "mysql.service was stopped", LastExit: "exit status 0"}), ClassUnreachable, ServerDown, "mysql.service was stopped"},
		{"is held", down, manager(ServiceStatus{Held: true, LastExit: "signal: killed"}), ClassUnreachable, ServerDown, "kept stopped"},
		{"is starting", down, manager(ServiceStatus{PID: 7, Crashes: 1}), ClassUnreachable, ServerDown, "process 7"},
		{"cause unknown", down, manager(ServiceStatus{}), ClassUnreachable, ServerDown, "refused"},
	} {
		if !c.obs.NeedsHostStatus() && c.reason != RowMissing {
			t.Errorf("%s: nobody would look", c.name)
		}
		c.obs.Host = c.around
		d, _ := diagnose(Memory{}, c.obs, PrimaryFacts{}, now, Limits{})
		if d.Class != c.class || d.Reason != c.reason || !strings.Contains(d.Detail, c.words) {
			t.Errorf("%s: %s %s: %s", c.name, d.Class, d.Reason, d.Detail)
		}
		if c.reason != RowMissing && (len(d.State.Escalation.Remedies) > 0 || d.Hint == "") {
			t.Errorf("%s: cures %v, way on %q", c.name, d.State.Escalation.Remedies, d.Hint)
		}
	}
	if o := observation(func(*Observation) {}); o.NeedsHostStatus() {
		t.Error("a server that is well is looked at twice")
	}
}
