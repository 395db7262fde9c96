package cli

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"resilver/config"
)

// frozenFile blocks every write until thawed is closed.
type frozenFile struct {
	thawed  chan struct{}
	written bytes.Buffer
}

func (f *frozenFile) Write(b []byte) (int, error) {
	<-f.thawed
	return f.written.Write(b)
}

func TestLoggingDoesNotBlockOnAHungDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const total = 300
		file := &frozenFile{thawed: make(chan struct{})}
		a := &app{logs: &logWriter{out: file}}
		log := a.logger(config.Log{Format: config.FormatJSON})

		began := time.Now()
		for i := range total {
			log.Info("line", "n", i, "padding", strings.Repeat("x", maxQueuedLogBytes/100))
		}
		if waited := time.Since(began); waited != logTimeout {
			t.Errorf("logging waited %s, want %s", waited, logTimeout)
		}

		close(file.thawed)
		a.logs.flush()
		kept, dropped := 0, 0
		for line := range bytes.Lines(file.written.Bytes()) {
			var entry struct{ N, Lines int }
			if err := json.Unmarshal(line, &entry); err != nil {
				t.Fatal(err)
			}
			switch {
			case entry.Lines > 0:
				dropped += entry.Lines
			case entry.N != kept || dropped > 0:
				t.Fatalf("line %d is out of order", entry.N)
			default:
				kept++
			}
		}
		if dropped == 0 || kept+dropped != total {
			t.Errorf("%d lines were written and %d reported as dropped, of %d", kept, dropped, total)
		}
	})
}
