package sandbox

import (
	"os"
	"path/filepath"
	"testing"
)

const (
	mib = int64(1) << 20
	gib = int64(1) << 30
)

func TestRecoveryMemoryFollowsTheRedoLog(t *testing.T) {
	for _, c := range []struct {
		file              string
		redo, spare, want int64
	}{
		{"#innodb_redo/#ib_redo0", 2 * mib, 100 * gib, 128 * mib},
		{"#innodb_redo/#ib_redo0", 64 * mib, 100 * gib, 2 * gib},
		{"ib_logfile0", 64 * mib, 700 * mib, 640 * mib},
		{"ib_logfile0", 64 * mib, 0, 128 * mib},
		{"xtrabackup_logfile", 10 * gib, 500 * gib, 64 * gib},
		{"ibdata1", 10 * gib, 500 * gib, 128 * mib},
	} {
		dir := t.TempDir()
		path := filepath.Join(dir, c.file)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Truncate(path, c.redo); err != nil {
			t.Fatal(err)
		}

		if got := RecoveryMemory(dir, func() int64 { return c.spare }); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

// Recovery and a live server with a full buffer pool must fit together, however much of that pool is filled now.
func TestSpareMemoryLeavesRoomForTheLiveServer(t *testing.T) {
	const total, pool = 64 * gib, 48 * gib
	for resident := int64(0); resident <= pool+pool/10; resident += gib {
		spare := computeSpareMemory(total-resident, pool, resident)
		if spare < 4*gib || spare+MemoryRequired("mysql")+pool+pool/10 > total {
			t.Errorf("with %d GiB resident, %d MiB are spare", resident/gib, spare/mib)
		}
	}

	if spare := computeSpareMemory(8*gib, 16*gib, gib); spare != 0 {
		t.Errorf("an overcommitted host has %d bytes spare", spare)
	}
	if spare := computeSpareMemory(total, 0, 0); spare == 0 || spare > total/8 {
		t.Errorf("beside a server that is down, %d bytes are spare", spare)
	}
}

func TestSpareMemoryReadsThisHost(t *testing.T) {
	if residentMemory(os.Getpid()) == 0 || residentMemory(0) != 0 {
		t.Errorf("resident: %d for this process, %d for none", residentMemory(os.Getpid()), residentMemory(0))
	}
	if spare, err := SpareMemory(LiveMemory{BufferPool: 1 << 50}); spare != 0 || err != nil {
		t.Errorf("beside a huge buffer pool: %d, %v", spare, err)
	}
}
