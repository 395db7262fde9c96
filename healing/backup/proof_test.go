//go:build proof

package backup

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"
	"testing"

	"resilver/config"
	"resilver/healing/backup/store/storetest"
)

var memoryTestMiB = flag.Int("backup.mib", 1024, "the size of the data in TestMemoryStaysBounded")

func s3Fixture(t *testing.T, disk string) fixture {
	server := storetest.Start(t, storetest.Options{Dir: disk})
	return fixture{cfg: server.Config("prod/orders"), objects: server.Path("prod/orders"), disk: disk, disconnect: func() func() {
		server.Stop()
		return server.Restart
	}}
}

func onBothStores(t *testing.T, test func(t *testing.T, newFixture func(*testing.T, string) fixture)) {
	t.Run("directory", func(t *testing.T) { test(t, dirFixture) })
	t.Run("s3", func(t *testing.T) { test(t, s3Fixture) })
}

func TestS3Store(t *testing.T) {
	testStore(t, s3Fixture)

	t.Run("wrong credentials", func(t *testing.T) {
		f, data := s3Fixture(t, t.TempDir()), newDatadir(t, 10)
		b := save(t, open(t, f.cfg), data, scheduled("a", 0))
		unknownUser := f.cfg
		unknownUser.S3.AccessKeyID = "nobody"
		requireUnusable(t, unknownUser, b, data)
		must(t, os.WriteFile(f.cfg.S3.SecretAccessKeyFile, []byte("wrong"), 0o600))
		requireUnusable(t, f.cfg, b, data)
	})
}

func smallDisk(t *testing.T, size string) string {
	dir := t.TempDir()
	must(t, syscall.Mount("tmpfs", dir, "tmpfs", 0, "mode=0700,size="+size))
	t.Cleanup(func() { must(t, syscall.Unmount(dir, syscall.MNT_DETACH)) })
	return dir
}

func TestFullStore(t *testing.T) {
	onBothStores(t, func(t *testing.T, newFixture func(*testing.T, string) fixture) {
		f, small := newFixture(t, smallDisk(t, "12m")), newDatadir(t, 1<<20)
		r := open(t, f.cfg)
		b := save(t, r, small, scheduled("old", 0))
		used := f.usedBytes(t)

		_, err := r.Save(t.Context(), newDatadir(t, 30<<20), scheduled("new", 0), nil)
		t.Log(err)
		if err == nil || !strings.Contains(err.Error(), "space") || listed(t, r) != "old" || f.usedBytes(t) != used {
			t.Errorf("the backups are %q, with %d bytes more", listed(t, r), f.usedBytes(t)-used)
		}

		// A full destination is not the backup's fault.
		out := smallDisk(t, "512k")
		if _, err := b.Unpack(t.Context(), out, nil); err == nil || strings.Contains(err.Error(), "damaged") || len(readTree(t, out)) > 0 {
			t.Errorf("unpack onto a full disk: %v", err)
		}

		_ = os.WriteFile(f.disk+"/filler", make([]byte, 12<<20), 0o600)
		if _, err := r.Probe(t.Context()); err == nil {
			t.Error("a full store is writable")
		}
		requireUnpacks(t, b, small)
	})
}

// TestStockToolsOpenBackup runs the commands that the manifest gives.
func TestStockToolsOpenBackup(t *testing.T) {
	onBothStores(t, func(t *testing.T, newFixture func(*testing.T, string) fixture) {
		f, data := newFixture(t, t.TempDir()), newDatadir(t, 9<<20)
		plain := f.cfg
		plain.Age.AllowPlaintext = true // the encrypted backup may come first
		for id, cfg := range map[string]config.Backup{"plain": plain, "age": withAge(t, f.cfg)} {
			b, out := save(t, open(t, cfg), data, scheduled(id, 0)), t.TempDir()
			for _, advice := range b.Restore {
				_, command, _ := strings.Cut(advice, ": ")
				shell := exec.Command("bash", "-o", "pipefail", "-c", strings.NewReplacer("IDENTITY_FILE", cfg.Age.IdentityFile, "DIR", out).Replace(command))
				shell.Dir = f.objects + "/" + id
				if said, err := shell.CombinedOutput(); err != nil {
					t.Fatalf("%s: %v: %s", command, err, said)
				}
			}
			if _, err := os.Stat(out + "/" + manifestName); err != nil || !maps.Equal(readTree(t, data), readTree(t, out+"/data")) {
				t.Errorf("%s: the files differ: %v", id, err)
			}
		}
	})
}

// TestMemoryStaysBounded saves and unpacks incompressible data in a child process. The sidecar's limit is 150 MB, of
// which it needs about 30 for itself.
func TestMemoryStaysBounded(t *testing.T) {
	const fileMiB = 64
	data := newDatadir(t, fileMiB<<20)
	for i := 1; i < *memoryTestMiB/fileMiB; i++ {
		must(t, os.Link(data+"/ibdata1", fmt.Sprint(data, "/t", i)))
	}

	peakMiB := func(t *testing.T, cfg config.Backup, threads int) int {
		t.Setenv("GOMAXPROCS", "16")
		t.Setenv("GOGC", "") // the caller may have raised it for the compiler
		cfg.CompressionThreads = threads
		out, err := childJob{Config: withAge(t, cfg), Dir: data, Manifest: scheduled("a", 0), UnpackTo: t.TempDir()}.command(t).Output()
		must(t, err)
		var peakKiB int
		_, err = fmt.Sscanf(string(out), "VmHWM: %d", &peakKiB)
		must(t, err)
		t.Logf("%d MiB of data need %d MiB of memory with compression_threads: %d", *memoryTestMiB, peakKiB>>10, threads)
		return peakKiB >> 10
	}

	onBothStores(t, func(t *testing.T, newFixture func(*testing.T, string) fixture) {
		if peakMiB(t, newFixture(t, t.TempDir()).cfg, 0) > 110 && !hasRaceDetector() {
			t.Fail()
		}
	})
	t.Run("each thread", func(t *testing.T) {
		const documentedMiB = 10
		few, many := peakMiB(t, config.Backup{Store: t.TempDir()}, 2), peakMiB(t, config.Backup{Store: t.TempDir()}, 16)
		if many-few > 14*documentedMiB && !hasRaceDetector() {
			t.Fail()
		}
	})
}

func hasRaceDetector() bool {
	info, _ := debug.ReadBuildInfo()
	return info != nil && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}
