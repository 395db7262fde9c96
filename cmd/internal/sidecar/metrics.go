package sidecar

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// metrics are the metrics of a data node. Labels have fixed sets of values, whose series are created at the start. An
// unknown value is exported as an absent series, never as zero.
type metrics struct {
	*memberMetrics

	faultClass     *prometheus.GaugeVec
	conditions     *prometheus.GaugeVec
	lastConditions []state.Condition // what the conditions gauge currently shows
	lag            *prometheus.GaugeVec
	guardFailing   *prometheus.GaugeVec
	timeUntilPurge *prometheus.GaugeVec

	rebuilds      *prometheus.CounterVec
	drills        *prometheus.CounterVec
	drillFailing  *prometheus.GaugeVec
	drillEndTime  *prometheus.GaugeVec
	stepDuration  *prometheus.HistogramVec
	bytesReceived prometheus.Counter
	bytesSent     prometheus.Counter
	lastOutage    *prometheus.GaugeVec

	failoverReady         *prometheus.GaugeVec
	failoverReadyLossless *prometheus.GaugeVec
	failoverCandidates    *prometheus.GaugeVec
	semiSyncCopies        *prometheus.GaugeVec
	semiSyncReplicas      *prometheus.GaugeVec
	virtualIP             *prometheus.GaugeVec

	scan scanMetrics
}

func newMetrics(registry *prometheus.Registry, cluster, version string) *metrics {
	labels := prometheus.Labels{"cluster": cluster}
	common := newMemberMetrics(registry, cluster, version)
	gauge := common.newGauge
	counter := func(name, help string) prometheus.Counter {
		c := prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help, ConstLabels: labels})
		registry.MustRegister(c)
		return c
	}

	m := &metrics{
		memberMetrics: common,

		faultClass:     gauge("resilver_diagnosis", "1 for the replica's current fault class, 0 for the others.", "class"),
		conditions:     gauge("resilver_condition", "1 for each condition that the node is in; absent for the others.", "condition"),
		lag:            gauge("resilver_replica_lag_seconds", "Replication lag; absent if unknown."),
		guardFailing:   gauge("resilver_guard_failing", "1 if this safety check blocks a rebuild that is due.", "guard"),
		bytesReceived:  counter("resilver_copied_bytes_total", "Bytes copied from donors for rebuilds of this node."),
		bytesSent:      counter("resilver_donated_bytes_total", "Bytes sent to other nodes as their donor."),
		lastOutage:     gauge("resilver_last_outage_seconds", "Downtime of the replica in its last rebuild; absent before the first."),
		drillFailing:   gauge("resilver_drill_failing", "1 if the node's last drill or backup failed, 0 if it passed; absent before the first."),
		drillEndTime:   gauge("resilver_drill_ended_timestamp_seconds", "When the node's last drill or backup ended; absent before the first."),
		timeUntilPurge: gauge("resilver_logs_purged_seconds", "Time left until the primary purges binary logs that this replica needs; absent if there is no such risk."),
		drills: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name:        "resilver_drills_total",
			Help:        "Drills and backups of this node, by trigger and outcome.",
			ConstLabels: labels,
		}, []string{"trigger", "outcome"}),
		rebuilds: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name:        "resilver_rebuilds_total",
			Help:        "Rebuilds of this node by outcome, without rollbacks.",
			ConstLabels: labels,
		}, []string{"outcome"}),
		stepDuration: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:        "resilver_step_duration_seconds",
			Help:        "How long each step of a rebuild took.",
			ConstLabels: labels,
			Buckets:     []float64{.01, .1, 1, 10, 60, 600, 3600, 21600},
		}, []string{"step"}),
	}

	m.failoverReady = gauge("resilver_failover_ready", "1 if a failover would succeed now, 0 if not; only on the primary, with policy.failover: auto.")
	m.failoverReadyLossless = gauge("resilver_failover_ready_lossless", "1 if a failover would succeed now and keep every acknowledged write, 0 if not; only on the primary, with policy.failover: auto.")
	m.failoverCandidates = gauge("resilver_failover_candidate", "1 for each replica that a failover might promote now; only on the primary.", "node")
	m.semiSyncCopies = gauge("resilver_semi_sync_guaranteed_copies", "Replicas that have each acknowledged commit; 0 if writes are unprotected or policy.semi_sync has not taken effect. Only on the primary, with auto or strict.", "mode")
	m.semiSyncReplicas = gauge("resilver_semi_sync_replicas", "Replicas that are recorded as acknowledging commits; only on the primary, with auto or strict.")
	m.virtualIP = gauge("resilver_virtual_ip_held", "1 if the node has the virtual IP, 0 if not; absent without node.virtual_ip.")
	m.scan = newScanMetrics(gauge)
	registry.MustRegister(m.rebuilds, m.drills, m.stepDuration)

	m.initSeries()
	return m
}

// initSeries creates the series of all known label values, so that they are exported before their first event.
func (m *metrics) initSeries() {
	m.setRole(state.RoleUnknown)
	for _, c := range state.Classes() {
		m.faultClass.WithLabelValues(string(c)).Set(0)
	}

	for _, outcome := range []model.Result{model.Healed, model.Failed, model.Cancelled, model.RolledBack} {
		m.rebuilds.WithLabelValues(string(outcome))
	}
	for _, trigger := range []string{state.TriggerDrill, state.TriggerBackup} {
		for _, outcome := range []model.Result{model.Passed, model.Failed, model.Cancelled} {
			m.drills.WithLabelValues(trigger, string(outcome))
		}
	}

	for _, id := range policy.GuardIDs() {
		m.guardFailing.WithLabelValues(id).Set(0)
	}
	for _, s := range state.Steps() {
		m.stepDuration.WithLabelValues(string(s))
	}
}

// recordObservation exports the node's state and the failing safety checks after a pass of the watchdog loop.
func (m *metrics) recordObservation(nodeState state.State, decision model.Decision) {
	for _, class := range state.Classes() {
		m.faultClass.WithLabelValues(string(class)).Set(boolToFloat(class == nodeState.Cause().Class))
	}

	for _, c := range nodeState.Conditions {
		m.conditions.WithLabelValues(string(c.ID)).Set(1)
	}
	for _, c := range m.lastConditions {
		if !nodeState.Has(c.ID) {
			m.conditions.DeleteLabelValues(string(c.ID))
		}
	}
	m.lastConditions = nodeState.Conditions

	if lag := nodeState.Lag.Seconds(); lag != nil {
		m.lag.WithLabelValues().Set(*lag)
	} else {
		m.lag.DeleteLabelValues()
	}

	failing := map[string]bool{}
	if decision.Remedy == state.RemedyRebuild {
		for _, guard := range model.Failing(decision.Guards) {
			failing[guard.ID] = true
		}
	}
	// Set the metric of every safety check (guard). Otherwise a check that was skipped this time would keep its old value.
	for _, id := range policy.GuardIDs() {
		m.guardFailing.WithLabelValues(id).Set(boolToFloat(failing[id]))
	}
}

// setPurgeTime exports the time left until the primary purges binary logs that this node needs. A zero time means that
// there is no such risk, and removes the metric.
func (m *metrics) setPurgeTime(at state.Stamp, now time.Time) {
	if at.IsZero() {
		m.timeUntilPurge.DeleteLabelValues()
		return
	}
	m.timeUntilPurge.WithLabelValues().Set(max(0, at.Sub(now).Seconds()))
}

func (m *metrics) recordStep(step state.Step, took time.Duration) {
	m.stepDuration.WithLabelValues(string(step)).Observe(took.Seconds())
}

// setLastDrill exports the outcome and end time of the last drill (test rebuild). It does nothing if the record is nil.
func (m *metrics) setLastDrill(last *model.Record) {
	if last == nil {
		return
	}
	m.drillFailing.WithLabelValues().Set(boolToFloat(last.Outcome == model.Failed))
	m.drillEndTime.WithLabelValues().Set(float64(last.Ended.UnixMilli()) / 1000)
}

// recordOutcome counts a finished rebuild, drill (test rebuild) or backup, and exports the downtime that it caused.
func (m *metrics) recordOutcome(r model.Record) {
	if !r.Kind().ChangesServer() {
		m.drills.WithLabelValues(r.Trigger, string(r.Outcome)).Inc()
		return
	}
	if r.Kind().Reseeds() {
		m.rebuilds.WithLabelValues(string(r.Outcome)).Inc()
	}
	if r.OutageSeconds != nil {
		m.lastOutage.WithLabelValues().Set(*r.OutageSeconds)
	}
}

// addBytesReceived counts n more bytes that a rebuild of this node has received from its donor.
func (m *metrics) addBytesReceived(n int64) { m.bytesReceived.Add(float64(n)) }

// addBytesSent counts n more bytes that this node has sent as the donor of a clone.
func (m *metrics) addBytesSent(n int64) { m.bytesSent.Add(float64(n)) }

func boolToFloat(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// setSemiSync exports the status of the semi-sync that resilver manages. If s is nil, it removes those metrics.
func (m *metrics) setSemiSync(s *admin.SemiSync) {
	for _, mode := range []state.SemiSyncMode{state.SemiSyncManual, state.SemiSyncAuto, state.SemiSyncStrict} {
		if s == nil || s.Mode != mode {
			m.semiSyncCopies.DeleteLabelValues(string(mode))
		}
	}
	if s == nil {
		m.semiSyncReplicas.DeleteLabelValues()
		return
	}

	m.semiSyncCopies.WithLabelValues(string(s.Mode)).Set(float64(s.Guaranteed))
	m.semiSyncReplicas.WithLabelValues().Set(float64(len(s.Replicas)))
}

// setReadiness exports the forecast of whether a failover would succeed now, and which replicas it might promote. If r
// is nil, it removes those metrics.
func (m *metrics) setReadiness(r *state.Readiness) {
	m.failoverCandidates.Reset()
	if r == nil {
		m.failoverReady.DeleteLabelValues()
		m.failoverReadyLossless.DeleteLabelValues()
		return
	}
	m.failoverReady.WithLabelValues().Set(boolToFloat(r.Ready))
	m.failoverReadyLossless.WithLabelValues().Set(boolToFloat(r.Lossless))
	for _, node := range r.Candidates {
		m.failoverCandidates.WithLabelValues(node).Set(1)
	}
}
