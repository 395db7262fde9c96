package mysqld

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"resilver/healing/node/datadir"
	"resilver/watchdog/pass"
	"resilver/watchdog/series"
	"resilver/watchdog/state"
)

// How often the datadir's release series is read again while the same mysqld runs. An operator who has fixed a mismatch
// waits for the status, whereas a match hardly ever ends without a restart.
const (
	mismatchInterval = 2 * time.Second
	matchInterval    = time.Minute
)

// DataSeriesMonitor notices a MariaDB server whose data is of another release series. MySQL needs no such check: it
// upgrades its data when it starts, and refuses to start on newer data.
type DataSeriesMonitor struct {
	last atomic.Pointer[dataSeriesReading]
}

// dataSeriesReading is the release series of the data that one mysqld process runs on.
type dataSeriesReading struct {
	runID  state.RunID
	at     time.Time
	series int // 0: unknown
}

// Poller returns the [pass.Poller] that reads the datadir.
func (m *DataSeriesMonitor) Poller(log *slog.Logger) pass.Poller {
	return func(_ context.Context, r *pass.Result) {
		obs := &r.Local
		if !obs.Reachable || obs.Flavor != "mariadb" {
			return
		}

		interval := matchInterval
		if len(m.Conditions(&r.Snapshot)) > 0 {
			interval = mismatchInterval
		}
		if last := m.last.Load(); last != nil && last.runID == obs.RunID && time.Since(last.at) < interval {
			return
		}

		dataSeries, err := datadir.DataSeries(obs.Datadir, obs.VersionNumber/100)
		if err != nil {
			log.Debug("cannot check whether mariadb-upgrade has run", "error", err)
		}
		m.last.Store(&dataSeriesReading{runID: obs.RunID, at: time.Now(), series: dataSeries})
	}
}

// Conditions is the [pass.Check] that compares the data's release series with the server's.
func (m *DataSeriesMonitor) Conditions(snapshot *pass.Snapshot) []state.Condition {
	obs, last := &snapshot.Local, m.last.Load()
	if last == nil || last.series == 0 || !obs.Reachable || last.runID != obs.RunID {
		return nil
	}

	dataName := series.Name(obs.Flavor, last.series*100)
	switch serverSeries := obs.VersionNumber / 100; {
	case last.series < serverSeries:
		return []state.Condition{{ID: state.UpgradeSkipped, Object: dataName}}
	case last.series > serverSeries:
		return []state.Condition{{ID: state.DataNewer, Object: dataName}}
	}
	return nil
}
