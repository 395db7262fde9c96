package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"resilver/config"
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

// zoneOf returns the zone in which to show times: that in which the operator has typed the target, or else the host's.
func zoneOf(target backup.Target) *time.Location {
	if target.Time.IsZero() {
		return time.Local
	}
	return target.Time.Location()
}

// openArchive returns the store with the binary log archive, and the request for a target in it. ref may name a backup, and
// then selects its store and timeline.
func openArchive(ctx context.Context, cfg *config.Config, ref string, target backup.Target) (*backup.Repository, backup.RecoveryRequest, error) {
	req := backup.RecoveryRequest{Target: target, Cluster: cfg.Cluster.Name}
	if ref != "" {
		b, err := backup.Find(ctx, cfg.Backup, ref)
		if err != nil {
			return nil, req, err
		}
		req.Backup = b.ID
		return b.Repository(), req, nil
	}

	if cfg.Backup.Store == "" {
		return nil, req, &usageError{errors.New("backup.store is not set: name the place of the binary log archive with --from DIR or --from s3://BUCKET/PREFIX")}
	}
	repo, err := backup.Open(cfg.Backup)
	return repo, req, err
}
