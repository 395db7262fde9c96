package cli

import (
	"testing"
	"time"
)

func TestDurationFlagsAcceptDays(t *testing.T) {
	for command, flag := range map[string]string{"pause": "for", "supervise": "stop-timeout"} {
		c, _, err := Program{}.Command().Find([]string{command})
		if err != nil {
			t.Fatal(err)
		}
		if err := c.Flags().Set(flag, "1d12h"); err != nil {
			t.Fatal(err)
		}
		if got, err := c.Flags().GetDuration(flag); err != nil || got != 36*time.Hour {
			t.Errorf("%s --%s: got %v, %v", command, flag, got, err)
		}
	}

	now := time.Now()
	if got, err := parseSince("1d12h", now); err != nil || now.Sub(got) != 36*time.Hour {
		t.Errorf("events --since: got %v, %v", got, err)
	}
}
