package sidecar

import (
	"runtime"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/notify"
	"resilver/watchdog/state"
)

// memberMetrics are the metrics that both a data node and an arbiter export. An arbiter exports no diagnosis, so alerts
// on servers ignore it.
type memberMetrics struct {
	registry   *prometheus.Registry
	registerer prometheus.Registerer // registers with registry, and adds the cluster label

	expectedNodes     *prometheus.GaugeVec
	role              *prometheus.GaugeVec
	takesWrites       *prometheus.GaugeVec
	isolatedSince     *prometheus.GaugeVec
	failoverTime      *prometheus.GaugeVec
	failoverDowntime  *prometheus.GaugeVec
	failoverLossless  *prometheus.GaugeVec
	certificateExpiry *prometheus.GaugeVec
	webhook           *prometheus.CounterVec
	backups           backupMetrics
	archive           archiveMetrics
}

func newMemberMetrics(registry *prometheus.Registry, cluster, version string) *memberMetrics {
	m := &memberMetrics{registry: registry, registerer: prometheus.WrapRegistererWith(prometheus.Labels{"cluster": cluster}, registry)}
	m.expectedNodes = m.newGauge("resilver_configured_nodes", "Number of nodes in the cluster; before it has formed, the number in cluster.join.")
	m.role = m.newGauge("resilver_role", "1 for the node's current role, 0 for the others.", "role")
	m.takesWrites = m.newGauge("resilver_takes_writes", "1 if the node is the writable primary, and nothing is known to keep clients from committing.")
	m.isolatedSince = m.newGauge("resilver_cut_off_timestamp_seconds", "When this node lost contact with the cluster; absent while it has contact.")
	m.failoverTime = m.newGauge("resilver_failover_timestamp_seconds", "When the last failover made the new primary writable; absent before the first.")
	m.failoverDowntime = m.newGauge("resilver_failover_rested_seconds", "Write downtime of the last failover; absent before the first.")
	m.failoverLossless = m.newGauge("resilver_failover_lossless", "1 if the last failover was guaranteed to keep every acknowledged write, 0 if not; absent before the first.")
	m.certificateExpiry = m.newGauge("resilver_certificate_expiry_timestamp_seconds", "When this node's certificate (`node`) and the CA that signed it (`ca`) expire.", "certificate")
	m.backups = newBackupMetrics(m.newGauge)
	m.archive = newArchiveMetrics(m.newGauge)

	m.webhook = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "resilver_webhook_total",
		Help: "Webhook requests of this node that were delivered or failed, and messages that it dropped.",
	}, []string{"result"})
	m.registerer.MustRegister(m.webhook)
	for _, result := range []notify.Result{notify.Delivered, notify.Failed, notify.Dropped} {
		m.webhook.WithLabelValues(string(result))
	}

	m.newGauge("resilver_build_info", "The running version.", "version", "goversion").WithLabelValues(version, runtime.Version()).Set(1)
	registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return m
}

func (m *memberMetrics) newGauge(name, help string, labels ...string) *prometheus.GaugeVec {
	gauge := prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: name, Help: help}, labels)
	m.registerer.MustRegister(gauge)
	return gauge
}

// countWebhook counts a webhook request, or a dropped message.
func (m *memberMetrics) countWebhook(result notify.Result) {
	m.webhook.WithLabelValues(string(result)).Inc()
}

// registerLeaseHeld registers the metric that shows whether this node holds the rebuild or repair lease. The metric
// calls the function held at each scrape. registerLeaseHeld must be called only once.
func (m *memberMetrics) registerLeaseHeld(held func() bool) {
	m.registerer.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "resilver_lease_held",
		Help: "1 while this node holds the rebuild lease or the repair lease.",
	}, func() float64 { return boolToFloat(held()) }))
}

// setExpectedNodes exports the cluster's size, so that an alert can detect a node that is not scraped at all.
func (m *memberMetrics) setExpectedNodes(nodes int) {
	m.expectedNodes.WithLabelValues().Set(float64(nodes))
}

// setRole exports the node's role.
func (m *memberMetrics) setRole(role state.Role) {
	for _, r := range []state.Role{state.RolePrimary, state.RoleReplica, state.RoleArbiter, state.RoleUnknown} {
		m.role.WithLabelValues(string(r)).Set(boolToFloat(r == role))
	}
}

// setServesWrites exports whether clients can commit on this node.
func (m *memberMetrics) setServesWrites(writes bool) {
	m.takesWrites.WithLabelValues().Set(boolToFloat(writes))
}

// setIsolation exports since when this node is partitioned; nil removes the metric.
func (m *memberMetrics) setIsolation(isolation *model.Isolation) {
	if isolation == nil {
		m.isolatedSince.DeleteLabelValues()
		return
	}
	m.isolatedSince.WithLabelValues().Set(float64(isolation.Since.UnixMilli()) / 1000)
}

// setCertificateExpiry exports when this node's certificate and its CA expire.
func (m *memberMetrics) setCertificateExpiry(expiry state.CertificateExpiry) {
	m.certificateExpiry.WithLabelValues(string(admin.NodeCertificate)).Set(float64(expiry.Node.Unix()))
	if !expiry.CA.IsZero() {
		m.certificateExpiry.WithLabelValues(string(admin.CACertificate)).Set(float64(expiry.CA.Unix()))
	}
}

// setLastFailover exports the latest failover. The list is ordered newest first.
func (m *memberMetrics) setLastFailover(failovers []state.RoleChange) {
	if len(failovers) == 0 {
		return
	}
	last := failovers[0].Failover
	m.failoverTime.WithLabelValues().Set(float64(last.WritableAt.Unix()))
	m.failoverDowntime.WithLabelValues().Set(last.WriteDowntime().Seconds())
	m.failoverLossless.WithLabelValues().Set(boolToFloat(last.KeptAcknowledgedWrites()))
}
