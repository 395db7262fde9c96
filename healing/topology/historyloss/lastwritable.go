package historyloss

import (
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// trackLastWritable remembers when the primary was last seen writable, and its GTID set at that time. Every data node
// does so, because the primary's own sidecar may die with the primary, or be restored from a backup with it. The value
// is written to disk only once the primary is no longer seen writable, or this sidecar stops.
func (d *Detector) trackLastWritable(view state.View, local state.Observation) error {
	record := d.opts.Leases.State().Primary
	if record == nil {
		return nil
	}

	primary := view.Nodes[record.Node]
	writable := primary.Reachable && primary.Writable

	d.mu.Lock()
	switch {
	case record.Node == d.opts.Node && local.Writable():
		d.lastWritable = lastWritableOf(local)
		d.lastWritable.Epoch = record.Epoch
	case record.Node == d.opts.Node && d.fromLastProbe:
		// This node cannot have been promoted again without a later probe.
		d.lastWritable.Epoch = record.Epoch
	case record.Node != d.opts.Node && writable:
		d.lastWritable = model.LastWritable{ServerUUID: primary.ServerUUID, At: primary.Time, Executed: primary.Executed, Epoch: primary.Epoch}
	}
	d.fromLastProbe = false
	d.mu.Unlock()

	if writable && primary.Fresh(d.opts.MaxReportAge) {
		return nil
	}
	return d.saveLastWritable()
}

// saveLastWritable saves on disk when the primary was last seen writable, and its GTID set at that time. It does
// nothing if that is already saved.
func (d *Detector) saveLastWritable() error {
	if d.lastWritable == d.state.LastWritable {
		return nil
	}
	return d.update(func(s *persistentState) { s.LastWritable = d.lastWritable })
}

// lastWritableOf returns the server's UUID, GTID set and probe time from obs, as a note of when it was last seen
// writable.
func lastWritableOf(obs state.Observation) model.LastWritable {
	return model.LastWritable{ServerUUID: obs.ServerUUID, At: state.StampOf(obs.At), Executed: obs.Executed}
}
