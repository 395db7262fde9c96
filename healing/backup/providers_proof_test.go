//go:build proof

package backup

import (
	"bufio"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"resilver/config"
	"resilver/healing/backup/store"
	"resilver/healing/backup/store/storetest"
)

// TestProviders checks each row of the manual's table against the imitation of that provider.
func TestProviders(t *testing.T) {
	table := storetest.Section(t, "Providers")
	for _, provider := range storetest.Providers {
		t.Run(provider.Name, func(t *testing.T) {
			t.Parallel()
			row := regexp.MustCompile(`(?m)^\| ` + provider.Name + ` \|.*\| (yes|no) \|$`).FindStringSubmatch(table)
			if row == nil {
				t.Fatal("the manual does not list it")
			}
			server := storetest.Start(t, storetest.Options{})
			proxy := server.Proxy()
			proxy.SetHook(provider.Hook())
			exerciseBucket(t, server, proxy.Config("orders"), row[1] == "yes")
		})
	}
}

// exampleBucket creates the bucket of the manual's examples, and returns the configuration of its user "node".
func exampleBucket(t *testing.T, locked bool) (*storetest.Server, config.Backup) {
	server := storetest.Start(t, storetest.Options{Users: []string{"node"}, Versioning: locked})
	root := server.Client(t, server.AccessKeyID)
	must(t, root.MakeBucket(t.Context(), storetest.ExampleBucket, minio.MakeBucketOptions{ObjectLocking: locked}))
	if locked {
		must(t, root.SetObjectLockConfig(t.Context(), storetest.ExampleBucket, new(minio.Compliance), new(uint(30)), new(minio.Days)))
	}
	server.Grant(t, storetest.ExampleBucket, map[string]string{"node": storetest.Examples(t, "Permissions", 1)[0]})

	cfg := server.Config("")
	cfg.Store, cfg.S3.AccessKeyID = storetest.ExampleStore, "node"
	return server, cfg
}

func TestDocumentedPolicyIsEnough(t *testing.T) {
	for name, locked := range map[string]bool{"plain": false, "Object Lock": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server, cfg := exampleBucket(t, locked)
			exerciseBucket(t, server, cfg, true)
		})
	}
}

func TestProbeNamesEachActionOfTheDocumentedPolicy(t *testing.T) {
	server, cfg := exampleBucket(t, false)
	policy := storetest.Examples(t, "Permissions", 1)[0]
	actions := regexp.MustCompile(`"s3:\w+"`).FindAllString(policy, -1)
	if len(actions) == 0 {
		t.Fatal("the policy has no actions")
	}

	for _, quoted := range actions {
		action := strings.Trim(quoted, `"`)
		reduced := strings.NewReplacer(quoted+", ", "", ", "+quoted, "").Replace(policy)
		server.Grant(t, storetest.ExampleBucket, map[string]string{"node": reduced})

		result, err := open(t, cfg).Probe(t.Context())
		said := errors.Join(err, result.NoCleanup)
		if named := regexp.MustCompile(`permission (s3:\w+)`).FindAllStringSubmatch(fmt.Sprint(said), -1); !errors.Is(said, store.ErrPermissionMissing) ||
			len(named) != 1 || named[0][1] != action || (err == nil) != strings.Contains(action, "Multipart") {
			t.Errorf("without %s: %+v, %v", action, result, err)
		}
		if err == nil {
			data := newDatadir(t, 6<<20)
			requireUnpacks(t, save(t, open(t, cfg), data, scheduled(action[3:], 0)), data)
			_, err := open(t, cfg).Expire(t.Context(), "c1", day, time.Now())
			must(t, err)
		}
	}
}

// exerciseBucket does all that a cluster does with its store.
func exerciseBucket(t *testing.T, server *storetest.Server, cfg config.Backup, hasArchive bool) {
	r, data := open(t, cfg), newDatadir(t, 16<<20)
	if result, err := r.Probe(t.Context()); err != nil || result.NoCleanup != nil || result.Overwrites == hasArchive {
		t.Fatalf("the probe: %+v, %v", result, err)
	}

	// A process that has not probed must cope as well.
	save(t, open(t, cfg), data, scheduled("d4", 4*day))
	b, err := Find(t.Context(), cfg, "d4")
	must(t, err)
	release, err := b.HoldWhileRestoring(t.Context())
	must(t, err)
	requireUnpacks(t, b, data)
	release()
	if _, err := r.Save(t.Context(), data, scheduled("d4", 0), nil); !errors.Is(err, fs.ErrExist) {
		t.Errorf("save it again: %v", err)
	}

	for days := 1; days <= 3; days++ {
		b = save(t, r, newDatadir(t, 10), scheduled(fmt.Sprint("d", days), time.Duration(days)*day))
	}
	must(t, errors.Join(b.Hold(t.Context(), "test"), b.Hold(t.Context(), "test")))

	unfinished := killUpload(t, server, cfg, data)
	deleted, err := r.Expire(t.Context(), "c1", time.Hour, time.Now().Add(day))
	if err != nil || !slices.Equal(deleted, []string{"d4"}) || listed(t, r) != "d1 d2 d3" || unfinished() > 0 {
		t.Errorf("deleted %v, and left %s and %d uploads: %v", deleted, listed(t, r), unfinished(), err)
	}
	if objects, err := r.store.List(t.Context(), store.Range{}); err != nil || len(objects) != 7 {
		t.Errorf("want three backups and a hold: %v, %v", objects, err)
	}

	// An archive that exists goes on without conditional writes.
	h := standardTimeline(t, r, true)
	h.requireRestores(RecoveryRequest{Target: Target{Time: at(45)}, Cluster: "orders"}, "b1", 6)
	must(t, h.expire(r, 63))
	if first := h.reload().first; first != 6 {
		t.Errorf("the oldest segment is %d", first)
	}
	if hasArchive {
		raceForSegment(t, h, open(t, cfg))
	}
	h.requireRestores(RecoveryRequest{Cluster: "orders"}, "b2", len(h.committed))
}

// killUpload kills a process in the middle of a backup. It returns a function that counts the unfinished uploads.
func killUpload(t *testing.T, server *storetest.Server, cfg config.Backup, data string) (unfinished func() int) {
	bucket, _, _ := strings.Cut(strings.TrimPrefix(cfg.Store, "s3://"), "/")
	root := server.Client(t, server.AccessKeyID)
	var stored int64
	unfinished = func() (count int) {
		stored = 0
		for upload := range root.ListIncompleteUploads(t.Context(), bucket, "", true) {
			must(t, upload.Err)
			parts, err := minio.Core{Client: root}.ListObjectParts(t.Context(), bucket, upload.Key, upload.UploadID, 0, 10)
			must(t, err)
			for _, part := range parts.ObjectParts {
				stored += part.Size
			}
			count++
		}
		return count
	}

	child := childJob{Config: cfg, Dir: data, Manifest: scheduled("killed", 0), PauseAt: 14 << 20}.command(t)
	out, err := child.StdoutPipe()
	must(t, errors.Join(err, child.Start()))
	_, err = bufio.NewReader(out).ReadString('\n')
	must(t, err)
	for deadline := time.Now().Add(30 * time.Second); unfinished() == 0 || stored == 0; time.Sleep(50 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("no part has reached the store")
		}
	}
	must(t, child.Process.Kill())
	_ = child.Wait()
	time.Sleep(time.Second) // versitygw cannot abort an upload while it writes a part
	return unfinished
}

// raceForSegment lets two nodes append the same segments at once.
func raceForSegment(t *testing.T, h *testTimeline, other *Repository) {
	for second := 81; second < 86; second++ {
		rival := h.reload()
		rival.repo = other
		h.commit(second)
		s, write := h.pending(float64(second + 1))

		result := make(chan error)
		go func() { result <- rival.Append(t.Context(), s, write) }()
		ours, theirs := h.Append(t.Context(), s, write), <-result
		if (ours == nil) == (theirs == nil) || !errors.Is(errors.Join(ours, theirs), fs.ErrExist) {
			t.Fatalf("exactly one must lose: %v, %v", ours, theirs)
		}
		h.Timeline = h.reload()
	}
}
