package cli

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"resilver/healing/backup"
	"resilver/watchdog/gtidset"
)

// latestTime is the value of --time that stands for the end of the binary log archive.
const latestTime = "latest"

// parseTarget parses --time and the flag with a GTID. It returns nil if neither is given. An empty value is an error, because
// it usually comes from a variable that is not set.
func parseTarget(c *cobra.Command, gtidFlag string, now time.Time) (target *backup.Target, err error) {
	timeArg, gtidArg := c.Flags().Lookup("time"), c.Flags().Lookup(gtidFlag)
	target = &backup.Target{}
	switch {
	case timeArg.Changed && gtidArg.Changed:
		return nil, &usageError{errors.New("give either --time or --" + gtidFlag + ", not both")}
	case gtidArg.Changed:
		if target.Before, err = gtidset.ParseGTID(strings.ToLower(strings.TrimSpace(gtidArg.Value.String()))); err != nil || target.Before.IsZero() {
			return nil, &usageError{fmt.Errorf("--%s %q is not a single GTID such as 0-1-4549 or 3e11fa47-71ca-11e1-9e33-c80aa9429562:23; "+
				"`resilver backup transactions` lists them", gtidFlag, gtidArg.Value)}
		}
	case !timeArg.Changed:
		return nil, nil
	case !strings.EqualFold(strings.TrimSpace(timeArg.Value.String()), latestTime):
		if target.Time, err = parsePastTime(timeArg.Value.String(), now); err != nil {
			return nil, &usageError{fmt.Errorf("--time %q: %w", timeArg.Value, err)}
		}
	}
	return target, nil
}

// targetText describes a target, to follow "restore to".
func targetText(target backup.Target) string {
	switch {
	case !target.Before.IsZero():
		return "just before transaction " + target.Before.String()
	case !target.Time.IsZero():
		return timeText(target.Time)
	}
	return "the end of the binary log archive"
}
