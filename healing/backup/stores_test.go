package backup

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"resilver/config"
	"resilver/healing/backup/store"
	"resilver/watchdog/state"
)

// fixture is an empty store of either kind.
type fixture struct {
	cfg     config.Backup
	objects string // the directory in which the objects are files
	disk    string // the directory that also has the unfinished uploads
	// disconnect makes the store unreachable.
	disconnect func() (reconnect func())
}

func dirFixture(t *testing.T, disk string) fixture {
	dir := disk + "/store"
	must(t, os.Mkdir(dir, 0o700))
	return fixture{cfg: config.Backup{Store: dir}, objects: dir, disk: disk, disconnect: func() func() {
		must(t, os.Rename(dir, dir+".away"))
		return func() { must(t, os.Rename(dir+".away", dir)) }
	}}
}

// usedBytes returns the size of all files on the store's disk.
func (f fixture) usedBytes(t *testing.T) (sum int64) {
	must(t, fs.WalkDir(os.DirFS(f.disk), ".", func(_ string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return nil
		}
		if info, err := d.Info(); err == nil {
			sum += info.Size()
		}
		return nil
	}))
	return sum
}

func TestDirectoryStore(t *testing.T) { testStore(t, dirFixture) }

// testStore runs the tests that both kinds of store must pass.
func testStore(t *testing.T, newFixture func(t *testing.T, disk string) fixture) {
	for name, test := range map[string]func(*testing.T, fixture){
		"round trip": testRoundTrip, "damage": testDamage, "identity": testIdentity, "same ID": testSameID,
		"killed upload": testKilledUpload, "cancelled upload": testCancelledUpload, "unreachable": testUnreachable, "expiry": testExpiry,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, newFixture(t, t.TempDir()))
		})
	}
}

func testRoundTrip(t *testing.T, f fixture) {
	data := newDatadir(t, 9<<20)
	must(t, os.WriteFile(data+"/latin1-\xe9", []byte("x"), 0o600))
	plain := f.cfg
	plain.Age.AllowPlaintext = true // the encrypted backup may come first
	for id, cfg := range map[string]config.Backup{"plain": plain, "age": withAge(t, f.cfg)} {
		r := open(t, cfg)
		if _, err := r.Probe(t.Context()); err != nil {
			t.Fatal(err)
		}
		m := scheduled(id, 0)
		m.Events = []state.Event{{Schema: "shop", Name: "raise_salaries"}}
		location := save(t, r, data, m).Location()

		for _, ref := range []string{id, location} {
			b, err := Find(t.Context(), cfg, ref)
			must(t, err)
			if full := requireUnpacks(t, b, data); !slices.Equal(full.Events, m.Events) || len(full.Files) != 5 || full.Archive == nil {
				t.Errorf("the full manifest is %+v", full)
			}
		}
	}

	if objects, err := open(t, f.cfg).store.List(t.Context(), store.Range{}); len(objects) != 4 {
		t.Errorf("the store has %v: %v", objects, err)
	}
	for name, content := range readTree(t, f.objects+"/age") {
		if strings.Contains(content, "salaries") {
			t.Errorf("%s reveals names", name)
		}
	}
}

func testDamage(t *testing.T, f fixture) {
	data := newDatadir(t, 300<<10)
	flip := func(at int) func([]byte) []byte {
		return func(data []byte) []byte {
			data[(at+len(data))%len(data)] ^= 1
			return data
		}
	}

	for kind, cfg := range []config.Backup{f.cfg, withAge(t, f.cfg)} {
		r := open(t, cfg)
		for i, c := range []struct {
			archive, manifest func([]byte) []byte
			visible           bool // without a download
		}{
			{archive: flip(0)}, {archive: flip(200)}, {archive: flip(150 << 10)}, {archive: flip(-1)},
			{archive: func(data []byte) []byte { return data[:len(data)-1] }, visible: true},
			{archive: func(data []byte) []byte { return append(data, 0) }, visible: true},
			{visible: true}, // missing
			{manifest: replace(`"sha256": "`, `"sha256": "0`)},
			{manifest: replace(`"gtid_executed": "`, `"gtid_executed": "0-1-5`)},
		} {
			id := fmt.Sprintf("b%d-%d", kind, i)
			archive := f.objects + "/" + id + "/" + save(t, r, data, scheduled(id, 0)).Archive.Name
			switch {
			case c.archive != nil:
				edit(t, archive, c.archive)
			case c.manifest != nil:
				edit(t, f.objects+"/"+id+"/"+manifestName, c.manifest)
			default:
				must(t, os.Remove(archive))
			}

			b, err := Find(t.Context(), cfg, id)
			must(t, err)
			requireRefused(t, b, ErrDamaged)
			if c.visible && (!errors.Is(b.CheckReadable(t.Context()), ErrDamaged) || strings.Contains(listed(t, r), id)) {
				t.Errorf("%s passes as a backup", id)
			}
		}
	}

	must(t, os.Truncate(f.objects+"/b0-0/"+manifestName, 20))
	if _, err := Find(t.Context(), f.cfg, "b0-0"); !errors.Is(err, ErrDamaged) {
		t.Errorf("a truncated manifest: %v", err)
	}
}

func testIdentity(t *testing.T, f fixture) {
	data, first, second := newDatadir(t, 10), withAge(t, f.cfg), withAge(t, f.cfg)
	cfg := f.cfg
	cfg.Age.Recipients = slices.Concat(first.Age.Recipients, second.Age.Recipients)
	save(t, open(t, cfg), data, scheduled("a", 0))
	must(t, os.WriteFile(data+"-identity", []byte("s3cret"), 0o600))

	for file, fits := range map[string]bool{
		first.Age.IdentityFile: true, second.Age.IdentityFile: true,
		"": false, data + "/missing": false, data + "-identity": false, withAge(t, cfg).Age.IdentityFile: false,
	} {
		cfg.Age.IdentityFile = file
		b, err := Find(t.Context(), cfg, "a")
		must(t, err)
		if fits {
			requireUnpacks(t, b, data)
			continue
		}
		requireRefused(t, b, ErrIdentity)
		if err := b.CheckReadable(t.Context()); !errors.Is(err, ErrIdentity) || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("with %q: %v", file, err)
		}
	}
}

// testSameID checks that of several concurrent writers, at most one succeeds, and that its backup is intact.
func testSameID(t *testing.T, f fixture) {
	r := open(t, f.cfg)
	sources := []string{newDatadir(t, 100), newDatadir(t, 200), newDatadir(t, 300)}
	for round := range 5 {
		id := fmt.Sprint("b", round)
		errs := make([]error, len(sources))
		var writers sync.WaitGroup
		for i, data := range sources {
			writers.Go(func() { _, errs[i] = r.Save(t.Context(), data, scheduled(id, 0), nil) })
		}
		writers.Wait()

		winner := slices.Index(errs, nil)
		if winner < 0 || slices.Contains(errs[winner+1:], nil) {
			t.Fatal(errs)
		}
		if _, err := r.Save(t.Context(), sources[0], scheduled(id, 0), nil); !errors.Is(err, fs.ErrExist) {
			t.Errorf("save it again: %v", err)
		}
		b, err := Find(t.Context(), f.cfg, id)
		must(t, err)
		requireUnpacks(t, b, sources[winner])
	}
}

func testKilledUpload(t *testing.T, f fixture) {
	r, data := open(t, f.cfg), newDatadir(t, 24<<20)
	kill := func(id, clusterID string) {
		before := f.usedBytes(t)
		m := scheduled(id, 0)
		m.ClusterID = clusterID
		child := childJob{Config: f.cfg, Dir: data, Manifest: m, PauseAt: 14 << 20}.command(t)
		out, err := child.StdoutPipe()
		must(t, errors.Join(err, child.Start()))
		_, err = bufio.NewReader(out).ReadString('\n')
		must(t, err)
		for deadline := time.Now().Add(30 * time.Second); f.usedBytes(t) < before+8<<20; time.Sleep(20 * time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatal("nothing has reached the store")
			}
		}
		must(t, child.Process.Kill())
		child.Wait()

		if _, err := Find(t.Context(), f.cfg, id); !errors.Is(err, ErrNotFound) || listed(t, r) != "" {
			t.Fatalf("the killed upload passes as a backup: %v", err)
		}
	}
	kill("theirs", "c2")
	theirs := f.usedBytes(t)
	kill("ours", "c1")
	both := f.usedBytes(t)

	for _, step := range []struct {
		cluster string
		later   time.Duration
		want    int64
	}{{"c1", time.Hour, both}, {"c3", day, both}, {"c1", day, theirs}, {"c2", day, 0}} {
		_, err := r.Expire(t.Context(), step.cluster, day, time.Now().Add(step.later))
		if got := f.usedBytes(t); err != nil || got != step.want {
			t.Fatalf("%+v leaves %d bytes: %v", step, got, err)
		}
	}
}

func testCancelledUpload(t *testing.T, f fixture) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	r := open(t, f.cfg)
	_, err := r.Save(ctx, newDatadir(t, 24<<20), scheduled("a", 0), func(done, _ int64) {
		if done > 14<<20 {
			time.Sleep(time.Second) // versitygw cannot abort an upload while it writes a part
			cancel()
		}
	})
	if !errors.Is(err, context.Canceled) || listed(t, r) != "" || f.usedBytes(t) > 0 {
		t.Errorf("%d bytes remain after %v", f.usedBytes(t), err)
	}
}

func testUnreachable(t *testing.T, f fixture) {
	ctx, r, data := t.Context(), open(t, f.cfg), newDatadir(t, 24<<20)
	b := save(t, r, data, scheduled("old", 0))

	var reconnect func()
	_, err := r.Save(ctx, data, scheduled("new", 0), func(done, _ int64) {
		if done > 14<<20 && reconnect == nil {
			reconnect = f.disconnect()
		}
	})
	if err == nil {
		t.Error("saved a backup")
	}
	requireUnusable(t, f.cfg, b, data)

	reconnect()
	if got := listed(t, r); got != "old" {
		t.Errorf("the backups are %s", got)
	}
	_, err = r.Expire(ctx, "c1", day, time.Now().Add(day))
	if used := f.usedBytes(t); err != nil || used > b.Archive.Bytes+4096 {
		t.Errorf("%d bytes remain: %v", used, err)
	}
}

// requireUnusable checks that every operation names the store in an error, and that none calls the backup b missing or
// damaged.
func requireUnusable(t *testing.T, cfg config.Backup, saved *Backup, data string) {
	ctx, r, out := t.Context(), open(t, cfg), t.TempDir()
	b := &Backup{Manifest: saved.Manifest, repo: r, dir: saved.dir}
	var calls sync.WaitGroup
	for name, call := range map[string]func() error{
		"Probe":         func() error { _, err := r.Probe(ctx); return err },
		"Save":          func() error { _, err := r.Save(ctx, data, scheduled("other", 0), nil); return err },
		"List":          func() error { _, err := List(ctx, cfg); return err },
		"Find":          func() error { _, err := Find(ctx, cfg, b.ID); return err },
		"Expire":        func() error { _, err := r.Expire(ctx, "c1", day, time.Now()); return err },
		"CheckReadable": func() error { return b.CheckReadable(ctx) },
		"Unpack":        func() error { _, err := b.Unpack(ctx, out, nil); return err },
		"Hold":          func() error { return b.Hold(ctx, "test") },
	} {
		calls.Go(func() {
			err := call()
			t.Logf("%s: %v", name, err)
			if err == nil || errors.Is(err, fs.ErrNotExist) || errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), cfg.Store) {
				t.Errorf("%s has the wrong result", name)
			}
		})
	}
	calls.Wait()
}

func testExpiry(t *testing.T, f fixture) {
	r, data := open(t, f.cfg), newDatadir(t, 10)
	for days := 1; days <= 4; days++ {
		if b := save(t, r, data, scheduled(fmt.Sprint("d", days), time.Duration(days)*day)); days == 3 {
			must(t, b.Hold(t.Context(), "test"))
		}
	}
	deleted, err := r.Expire(t.Context(), "c1", time.Hour, time.Now())
	left, _ := r.listDir(t.Context(), "d4")
	if err != nil || !slices.Equal(deleted, []string{"d4"}) || listed(t, r) != "d1 d2 d3" || len(left) > 0 {
		t.Errorf("deleted %v but for %v: %v", deleted, left, err)
	}
}
