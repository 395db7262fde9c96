package main

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"time"
)

// failpointPollInterval is how often a waiting failpoint checks for its file.
const failpointPollInterval = 20 * time.Millisecond

// parseFailpoints parses RESILVER_FAILPOINT, and returns the function that the sidecar calls at each named point of a
// rebuild. Crash tests set the variable to a comma-separated list. With point=kill, the process kills itself at that
// point. With point=wait:PATH, it creates PATH.reached and continues once PATH exists. The function is nil if the list
// is empty.
func parseFailpoints(text string) (func(point string), error) {
	if text == "" {
		return nil, nil
	}

	actions := map[string]func(){}
	for entry := range strings.SplitSeq(text, ",") {
		point, action, _ := strings.Cut(entry, "=")
		path, isWait := strings.CutPrefix(action, "wait:")
		switch {
		case point != "" && action == "kill":
			actions[point] = killSelf
		case point != "" && isWait && path != "":
			actions[point] = func() { waitForFile(path) }
		default:
			return nil, fmt.Errorf("RESILVER_FAILPOINT: %q is neither point=kill nor point=wait:PATH", entry)
		}
	}

	return func(point string) {
		if action, ok := actions[point]; ok {
			action()
		}
	}, nil
}

func killSelf() {
	_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
	select {} // block until the signal arrives
}

// waitForFile pauses the sidecar at a point that a crash test has chosen. It creates the file path+".reached" to tell
// the test, and blocks until the test creates the file at path. If it cannot create the first file, it returns
// immediately, because the test would never create the second.
func waitForFile(path string) {
	if err := os.WriteFile(path+".reached", nil, 0o600); err != nil {
		return
	}
	for {
		if _, err := os.Stat(path); err == nil {
			return
		}
		time.Sleep(failpointPollInterval)
	}
}
