package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"resilver/cmd/internal/bundle"
	"resilver/config/quote"
	"resilver/healing/node/datadir"
	"resilver/watchdog/mysql"
)

// checkFreeSpace wants some space for the program and its state.
func (p *planner) checkFreeSpace(least uint64, dirs ...string) error {
	for _, dir := range dirs {
		free, _, err := datadir.Free(p.Root + dir)
		if err != nil {
			return err
		}
		if free < least {
			return fmt.Errorf("%d MiB are free in %s, but %d are needed: run `du -xh --max-depth=2 %s | sort -h | tail` to see what uses the space", free>>20, dir, least>>20, quote.Shell(dir))
		}
	}
	return nil
}

// refuseSystemd checks for ExecCondition=, which keeps mysqld stopped during a datadir swap. The version does not tell,
// because Red Hat has added it to systemd 239.
func (p *planner) refuseSystemd(ctx context.Context) error {
	const anyService = "/org/freedesktop/systemd1/unit/systemd_2djournald_2eservice"
	out, _ := p.Run(ctx, "busctl", "introspect", "org.freedesktop.systemd1", anyService, "org.freedesktop.systemd1.Service")

	properties := strings.Fields(out)
	if !slices.Contains(properties, ".ExecStart") || slices.Contains(properties, ".ExecCondition") {
		return nil // if the question has failed, the sidecar's own check of the unit says what is missing
	}
	return errors.New("this systemd lacks ExecCondition=, so it cannot keep mysqld stopped during a datadir swap. " +
		"Fix: update systemd, or run `resilver install --no-systemd` and start mysqld with `resilver supervise`")
}

// refuseServer refuses a server that resilver does not support, or that would be a second primary.
func (p *planner) refuseServer(ctx context.Context) error {
	s := p.Server
	if s.Observation.GroupMember {
		return errors.New("this server is a member of a replication group, which provisions its own members: resilver supports only primary/replica replication")
	}
	if s.Variables["master_info_repository"] == "FILE" {
		return mysql.SourceInFile(s.IsReplica(), s.Observation.SuperReadOnly)
	}
	for _, source := range s.Observation.Sources {
		if !source.AutoPosition { // which the server refuses without GTIDs
			return cmp.Or(s.refuseWithoutGTIDs(), fmt.Errorf("this replica does not use GTIDs to replicate from %s: first run on this replica: %s", source.Host, s.switchToGTIDStatements(source.Channel)))
		}
	}

	var err error
	switch {
	case p.setsUpReplication():
		err = p.assignRole(ctx)
	case !s.IsReplica():
		err = p.checkStandaloneServer(ctx, p.peers.Primary)
	}
	return cmp.Or(err, s.refuseWithoutGTIDs())
}

func (s *Server) refuseWithoutGTIDs() error {
	if mode := s.Variables["gtid_mode"]; !s.isMariaDB() && !s.isNewReplica && !s.joinsCluster() && mode != "ON" {
		return fmt.Errorf("gtid_mode is %s, but resilver requires GTIDs: first enable them on every node, which needs no downtime: https://dev.mysql.com/doc/refman/8.4/en/replication-mode-change-online-enable-gtids.html", mode)
	}
	return nil
}

// checkStandaloneServer: a server that follows nobody, which may be beside the primary.
func (p *planner) checkStandaloneServer(ctx context.Context, primary string) error {
	if primary == "" && !p.Provision {
		return nil
	}
	empty, err := p.Server.isEmpty(ctx)
	switch {
	case err != nil:
		return err
	case !empty && primary != "":
		return fmt.Errorf("%s is the primary, but this server is also writable and has no replication source: resilver heals nothing while there are two primaries. First make this server a replica of %s, or make %s a replica of this server", primary, primary, primary)
	case !empty:
		p.Notes = append(p.Notes, "--provision is ignored because this server is not empty: it has schemas or tables")
		return nil
	case primary == "" && p.Bundle != nil && !p.Inspect: // setup inspects all nodes before it installs the primary
		return errors.New("cannot provision: no reachable sidecar reports a primary. Install resilver on the primary, then retry")
	}
	p.Server.isNewReplica, p.Server.plannedServerID = true, ServerID(p.Config.Cluster.Advertise)
	return p.decideProvisioning(primary)
}

// setReplicationAccount configures the account that the replica uses to connect to its source.
func (p *planner) setReplicationAccount(login Login) error {
	p.secretFiles[bundle.ReplicationFile] = login.Password.Reveal() + "\n"
	return p.setConfigKey("mysql.replication", replicationValue(login.User))
}

// replicationValue returns the value of the key mysql.replication.
func replicationValue(user string) string {
	return fmt.Sprintf("{user: %s, password_file: %s}", quote.YAML(user), bundle.ConfigDir+bundle.ReplicationFile)
}

// switchToGTIDStatements is the statement by which a replica's channel goes over to GTIDs.
func (s *Server) switchToGTIDStatements(channel string) string {
	name, forChannel := "", ""
	if channel != "" {
		name, forChannel = " "+quote.Literal(channel), " FOR CHANNEL "+quote.Literal(channel)
	}
	if s.isMariaDB() {
		return fmt.Sprintf("STOP SLAVE%[1]s; CHANGE MASTER%[1]s TO MASTER_USE_GTID=slave_pos; START SLAVE%[1]s;", name)
	}
	return "STOP REPLICA; CHANGE REPLICATION SOURCE TO SOURCE_AUTO_POSITION=1" + forChannel + "; START REPLICA;"
}

// isEmpty says that it holds no data of a user's.
func (s *Server) isEmpty(ctx context.Context) (bool, error) {
	objects, err := s.sql.Objects(ctx)
	if err != nil {
		return false, err
	}
	for _, o := range objects {
		if o.Kind == "table" || o.Kind == "schema" {
			return false, nil
		}
	}
	return true, nil
}

// findBinary: what a package or `make install` has put in its place stays there, and
// this program is copied otherwise.
func (p *planner) findBinary(context.Context) error {
	p.binaryPath = defaultBinaryPath
	for _, prefix := range []string{strings.TrimSuffix(p.Binary, "/bin/resilver"), "/usr", "/usr/local"} {
		if there := prefix + "/bin/resilver"; p.exists(prefix+"/lib/systemd/system/"+SidecarUnit) && p.exists(there) {
			p.binaryPath, p.packaged = there, true
			break
		}
	}
	if p.packaged && p.binaryPath != p.Binary {
		p.Notes = append(p.Notes, p.binaryPath+" remains the binary in use: it came from a package or `make install`, so upgrade it the same way")
	}
	if _, err := os.Stat(p.Binary); err != nil {
		return fmt.Errorf("locate the resilver binary: %w", err)
	}
	return nil
}
