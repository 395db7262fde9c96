package chaos

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"syscall"
	"time"

	"resilver/watchdog/sys/statedir"
)

// Outcome is how the interrupted rebuild ended.
type Outcome string

const (
	// Healed means that the interrupted rebuild completed.
	Healed Outcome = "healed"
	// OldData means that the node returned to its old data, still broken, and that a second rebuild healed it.
	OldData Outcome = "old-data"
)

// Result describes one run of a cell. It is one JSON line in the results file.
type Result struct {
	Cell
	Version      string        `json:"version"`  // the server's engine and version
	Revision     string        `json:"revision"` // resilver's Git revision
	Seed         uint64        `json:"seed"`
	RestartDelay time.Duration `json:"pause_ns"` // how long after the kill the victim was restarted
	Time         time.Time     `json:"time"`     // just after the kill
	Outcome      Outcome       `json:"outcome"`
	Error        string        `json:"error"` // the error of the interrupted rebuild, if it did not heal the node
	// DowntimeSeconds is the time from the kill until the replica served clients again, with old or new data. It is 0 if the
	// replica stayed in service.
	DowntimeSeconds float64 `json:"served_seconds"`
	// HealedSeconds is the time from the kill until the replica replicated with its new data and the cleanup was complete.
	HealedSeconds float64  `json:"healed_seconds"`
	Leftovers     []string `json:"left"` // files and processes that should have been removed
	Passed        bool     `json:"passed"`
	Reason        string   `json:"reason"` // why the test case failed
}

// AppendResult adds a result to the results file, which it creates if necessary. It overwrites an incomplete last line, which
// a killed run may have left.
func AppendResult(path string, result *Result) (err error) {
	line, err := json.Marshal(result)
	if err != nil {
		return fmt.Errorf("write a result: %w", err)
	}

	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()

	// The tests of both engines write to the same file.
	if err := syscall.Flock(int(file.Fd()), syscall.LOCK_EX); err != nil {
		return fmt.Errorf("write a result: %w", err)
	}

	text, err := io.ReadAll(file)
	if err != nil {
		return err
	}
	_, err = file.WriteAt(append(line, '\n'), int64(len(completeLines(text))))
	return err
}

// completeLines returns text up to and including its last newline.
func completeLines(text []byte) []byte { return text[:bytes.LastIndexByte(text, '\n')+1] }

// LoadResults reads the results in the order in which they were written. A missing file has no results. An incomplete last
// line is from a killed run, and is ignored.
func LoadResults(path string) ([]Result, error) {
	text, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	var results []Result
	for line := range bytes.Lines(completeLines(text)) {
		var result Result
		if err := json.Unmarshal(line, &result); err != nil {
			return nil, fmt.Errorf("read the results: %s:%d: %w", path, len(results)+1, err)
		}
		results = append(results, result)
	}
	return results, nil
}

// UntestedFirst moves the cells that have no result for this revision to the front, and returns how many they are.
func UntestedFirst(cells []Cell, results []Result, revision string) (ordered []Cell, untestedCount int) {
	hasResult := map[Cell]bool{}
	for _, result := range results {
		if result.Revision == revision {
			hasResult[result.Cell] = true
		}
	}

	var untested, tested []Cell
	for _, cell := range cells {
		if hasResult[cell] {
			tested = append(tested, cell)
		} else {
			untested = append(untested, cell)
		}
	}
	return append(untested, tested...), len(untested)
}

// SimulationSummary summarizes the last run of the simulation in healing/rebuild/crash, which runs the real rebuild code against
// simulated servers.
type SimulationSummary struct {
	Time       time.Time `json:"time"`
	Revision   string    `json:"revision"`
	Seed       uint64    `json:"seed"`
	Cells      int       `json:"cells"`  // number of cases that ran with a fault at a failpoint
	All        int       `json:"all"`    // number of such cases that are possible
	Calls      int       `json:"calls"`  // number of additional cases, with a fault just before or after a call
	Points     int       `json:"points"` // number of failpoints
	Scenarios  []string  `json:"orders"` // the scenarios, such as rebuild or rollback
	Layouts    []string  `json:"layouts"`
	FaultKinds []string  `json:"blows"` // the kinds of injected fault
	Seconds    float64   `json:"seconds"`
	Failed     int       `json:"failed"`
}

// LoadSimulationSummary reads the summary that `make crash` wrote. It returns nil if the file does not exist.
func LoadSimulationSummary(path string) (*SimulationSummary, error) {
	var summary SimulationSummary
	if exists, err := statedir.Load(path, &summary); err != nil || !exists {
		return nil, err
	}
	return &summary, nil
}
