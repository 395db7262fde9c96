package backup

import (
	"os"
	"strings"
	"testing"
	"time"

	"resilver/config"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func searchIndex() *model.EngineTables {
	return model.EngineTablesOf([]model.EngineTable{model.NewEngineTable(model.TableName{Schema: "wiki", Table: "searchindex"}, "MyISAM")})
}

// TestIncompleteBackupsNeverExpireTheLastCompleteOne marks backups as incomplete (i), manual (m) or truncated (t).
func TestIncompleteBackupsNeverExpireTheLastCompleteOne(t *testing.T) {
	for ages, want := range map[string]string{
		"1h-i 1d-i 8d-i 9d":           "",
		"1h-i 8d-i 9d-i 90d 91d":      "91d 9d-i",
		"1h-i 8d-i 9d-i":              "9d-i",
		"1h-i 1d 8d-i 9d":             "9d",
		"1h-i 1d-t 8d-i 9d-t 90d 91d": "91d 9d-t",
		"1h-i 1d-m 8d-i 90d":          "",
		"-1d 1h-i 8d-i 90d":           "",
	} {
		t.Run(ages, func(t *testing.T) {
			h := newHistory(t, "")
			for id := range strings.FieldsSeq(ages) {
				age, err := config.ParseDuration(strings.TrimRight(id, "-imt"))
				must(t, err)
				m := scheduled(id, age)
				m.Scheduled = !strings.HasSuffix(id, "-m")
				if strings.HasSuffix(id, "-i") {
					m.Incomplete = searchIndex()
				}
				save(t, h.Repository, h.data, m)
				if strings.HasSuffix(id, "-t") {
					must(t, os.Truncate(h.dir+"/"+id+"/"+archiveName, 1))
				}
			}
			h.expire(0, want)
		})
	}
}

func TestRecoveryPrefersACompleteBackup(t *testing.T) {
	h := standardTimeline(t, newStore(t), false)
	save(t, h.repo, newDatadir(t, 1), Manifest{ID: "b3", Cluster: h.Cluster, ClusterID: h.ClusterID, Scheduled: true,
		Taken: state.StampOf(at(81)), Executed: h.executed.Set().String(), Incomplete: searchIndex()})
	h.inBackup["b3"] = len(h.committed)
	h.segment(90, 85)
	h.segment(100, 95)

	all := len(h.committed)
	h.requireRestores(RecoveryRequest{}, "b2", all)
	h.requireRestores(RecoveryRequest{Backup: "b3"}, "b3", all)

	// Once the segments after the complete backup have expired, the incomplete one is better than none.
	must(t, h.repo.ExpireTimelines(t.Context(), h.ClusterID, 10*time.Second, at(100)))
	h.requireRestores(RecoveryRequest{}, "b3", all)
}

func TestEncryptedBackupRevealsTableNamesOnlyToItsIdentity(t *testing.T) {
	cfg := withAge(t, config.Backup{Store: t.TempDir()})
	m := scheduled("b1", time.Hour)
	m.Incomplete, m.MemoryTables = searchIndex(), searchIndex()
	save(t, open(t, cfg), newDatadir(t, 1), m)

	outer, err := os.ReadFile(cfg.Store + "/b1/" + manifestName)
	must(t, err)
	b, err := Find(t.Context(), cfg, "b1")
	must(t, err)
	if strings.Contains(string(outer), "wiki") || b.Incomplete == nil {
		t.Fatalf("the manifest next to the archive: %s", outer)
	}

	must(t, b.CheckReadable(t.Context()))
	if got := b.Incomplete.String(); got != "wiki.searchindex (MyISAM)" {
		t.Errorf("the backup lacks the rows of %s", got)
	}
}
