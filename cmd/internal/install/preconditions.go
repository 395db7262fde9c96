package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"resilver/config/quote"
	"resilver/healing/node/datadir"
	"resilver/watchdog/mysql"
)

// checkFreeSpace returns an error if one of the directories has less than minBytes free.
func (p *planner) checkFreeSpace(minBytes uint64, dirs ...string) error {
	for _, dir := range dirs {
		free, _, err := datadir.FreeSpace(p.Root + dir)
		if err != nil {
			return err
		}
		if free < minBytes {
			return fmt.Errorf("%d MiB are free in %s, but %d are needed: run `du -xh --max-depth=2 %s | sort -h | tail` to see what uses the space",
				free>>20, dir, minBytes>>20, quote.Shell(dir))
		}
	}
	return nil
}

// refuseOldSystemd returns an error if systemd lacks ExecCondition=, with which resilver keeps mysqld stopped during a
// datadir swap. It looks for that property instead of checking the version, because Red Hat has backported it to
// systemd 239.
func (p *planner) refuseOldSystemd(ctx context.Context) error {
	const anyService = "/org/freedesktop/systemd1/unit/systemd_2djournald_2eservice"
	out, _ := p.Run(ctx, "busctl", "introspect", "org.freedesktop.systemd1", anyService, "org.freedesktop.systemd1.Service")

	properties := strings.Fields(out)
	if !slices.Contains(properties, ".ExecStart") || slices.Contains(properties, ".ExecCondition") {
		return nil // if busctl has failed, the sidecar's own check of the unit says what is missing
	}
	return errors.New("this systemd lacks ExecCondition=, so it cannot keep mysqld stopped during a datadir swap. " +
		"Fix: update systemd, or run `resilver install --no-systemd` and start mysqld with `resilver supervise`")
}

// checkServerAndChooseRole returns an error for a server that resilver does not support, or that would be a second
// primary. It also decides whether a server without a replication source becomes a new cluster's primary or a new
// replica. Later steps depend on that decision.
func (p *planner) checkServerAndChooseRole(ctx context.Context) error {
	s := p.Server
	if s.Observation.GroupMember {
		return errors.New("this server is a member of a replication group, which provisions its own members: resilver supports only primary/replica replication")
	}
	if s.Variables["master_info_repository"] == "FILE" {
		return mysql.SourceInFileError(s.IsReplica(), s.Observation.SuperReadOnly)
	}
	for _, source := range s.Observation.Sources {
		if !source.AutoPosition {
			// The server refuses auto-positioning without GTIDs, so that problem is reported first.
			positionErr := fmt.Errorf("this replica does not use GTIDs to replicate from %s: first run on this replica: %s",
				source.Host, s.switchToGTIDStatements(source.Channel))
			return cmp.Or(s.refuseWithoutGTIDs(), positionErr)
		}
	}

	var err error
	switch {
	case p.setsUpReplication():
		err = p.assignRole(ctx)
	case !s.IsReplica():
		err = p.classifyStandaloneServer(ctx, p.peers.Primary)
	}
	return cmp.Or(err, s.refuseWithoutGTIDs())
}

// refuseWithoutGTIDs refuses a MySQL server without GTIDs, unless it is a new node on which the installation enables them.
func (s *Server) refuseWithoutGTIDs() error {
	mode := s.Variables["gtid_mode"]
	if s.isMariaDB() || s.isNewReplica || s.joinsCluster() || mode == "ON" {
		return nil
	}
	return fmt.Errorf("gtid_mode is %s, but resilver requires GTIDs: first enable them on every node, which needs no downtime: https://dev.mysql.com/doc/refman/8.4/en/replication-mode-change-online-enable-gtids.html", mode)
}

// switchToGTIDStatements returns the SQL that switches a replication channel from log positions to GTIDs.
func (s *Server) switchToGTIDStatements(channel string) string {
	var connectionName, forChannel string
	if channel != "" {
		connectionName = " " + quote.Literal(channel)
		forChannel = " FOR CHANNEL " + quote.Literal(channel)
	}

	if s.isMariaDB() {
		return fmt.Sprintf("STOP SLAVE%[1]s; CHANGE MASTER%[1]s TO MASTER_USE_GTID=slave_pos; START SLAVE%[1]s;", connectionName)
	}
	return "STOP REPLICA; CHANGE REPLICATION SOURCE TO SOURCE_AUTO_POSITION=1" + forChannel + "; START REPLICA;"
}

// minFreeBytes is the free space that is required in the directories that the installation writes to.
const minFreeBytes = 64 << 20

// refuseMachine returns an error if the host has too little free disk space. Unless --no-systemd was given, it also
// returns an error if systemd is missing, is too old, or does not manage mysqld.
func (p *planner) refuseMachine(ctx context.Context) error {
	if !p.NoSystemd {
		if !p.exists("/run/systemd/system") {
			return errors.New("this host does not run systemd: run `resilver install --no-systemd`, which skips the units and shows how to start mysqld and the sidecar")
		}
		if p.Process != nil && p.Process.Unit == "" {
			return fmt.Errorf("the mysqld on %s is not managed by systemd, so resilver cannot stop and start it: run `resilver install --no-systemd`, which skips the units and shows how to start mysqld", p.Process.Socket)
		}
		if err := p.refuseOldSystemd(ctx); err != nil {
			return err
		}
	}

	return p.checkFreeSpace(minFreeBytes, "/usr/bin", "/etc", "/var/lib")
}
