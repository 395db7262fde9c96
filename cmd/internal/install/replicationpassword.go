package install

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"resilver/cmd/internal/bundle"
	"resilver/config/secret"
	"resilver/healing/node/mysqld"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// This file changes the password of resilver's replication account. The primary changes the account first. Connected
// replicas are unaffected by that, and each then stores the new password.

// checkPasswordChange returns an error if --new-replication-password was given, but this node cannot change the
// password now. The node must be the writable primary or a read-only replica, and the cluster must keep its quorum.
// Without that flag, it only adds a note if the bundle has another password than the node.
func (p *planner) checkPasswordChange(ctx context.Context) error {
	if !p.NewReplicationPassword {
		p.notePasswordMismatch()
		return nil
	}

	switch {
	case p.Bundle == nil || !p.setsUpReplication() || p.Config.MySQL.Replication.User != bundle.ReplicationUser:
		return errors.New("--new-replication-password requires a bundle of a cluster that `resilver setup --primary` created")
	case p.Server == nil:
		return fmt.Errorf("mysqld on %s is not running or is being rebuilt, so its replication password cannot be changed. Fix: retry when `resilver status` shows it as healthy", p.Node)
	case p.isCurrentPrimary():
		return p.refuseQuorumLoss(ctx)
	case !p.Server.IsReplica() || p.Server.Observation.Writable():
		return fmt.Errorf("%s is neither the writable primary nor a read-only replica, so its replication password cannot be changed. Fix: retry when `resilver status` shows it as healthy", p.Node)
	case slices.ContainsFunc(p.Server.Observation.Sources, receiverStoppedManually):
		return fmt.Errorf("the replication I/O thread on %s was stopped manually, so its replication password cannot be changed. Fix: run `START REPLICA` on %[1]s, then retry", p.Node)
	}
	return p.refuseQuorumLoss(ctx)
}

// receiverStoppedManually reports whether the replication I/O thread is stopped without an error, as it is after STOP
// REPLICA.
func receiverStoppedManually(source state.SourceStatus) bool {
	receiver := source.Receiver
	return receiver.Running == state.ThreadStopped && receiver.Errno == 0 && receiver.Message == ""
}

// peerStartTimeout is how long the sidecar of the previously installed node may take to respond again.
const peerStartTimeout = 15 * time.Second

// refuseQuorumLoss returns an error if the other sidecars would have no quorum while this one is stopped. It waits up
// to peerStartTimeout for enough of them to respond. A cluster of two nodes is an exception, because it cannot keep its
// quorum anyway: there, the other sidecar only has to respond. peers.ClockOffsets has an entry for each sidecar that
// has responded.
func (p *planner) refuseQuorumLoss(ctx context.Context) error {
	if p.QueryPeers == nil {
		return nil
	}

	nodes := p.Bundle.Nodes
	needed := min(len(nodes)/2+1, len(nodes)-1)
	peers := p.peers
	return retry.Until(ctx, peerStartTimeout, time.Second, func() (bool, error) {
		if len(peers.ClockOffsets) < needed {
			peers = p.QueryPeers(ctx, p.Config)
		}
		if len(peers.ClockOffsets) >= needed {
			return true, nil
		}

		var unreachable []string
		for _, n := range nodes {
			if _, responds := peers.ClockOffsets[n.Name]; !responds && n.Name != p.Node {
				unreachable = append(unreachable, n.Name)
			}
		}
		return false, fmt.Errorf("changing the replication password stops the sidecar on %s, and the cluster would lose quorum because %s is unreachable. "+
			"Fix: run `sudo systemctl start resilver` on %[2]s, or restore the network, then retry", p.Node, strings.Join(unreachable, ", "))
	})
}

// notePasswordMismatch adds a note if the replication password in p.Bundle, the node's installation file, differs from
// the installed one. Without --new-replication-password, the installation replaces only the password file, and mysqld
// keeps the old password.
func (p *planner) notePasswordMismatch() {
	installed, err := os.ReadFile(p.Root + bundle.ConfigDir + bundle.ReplicationFile)
	if err != nil || p.Bundle == nil || !p.setsUpReplication() || string(installed) == p.Bundle.Files[bundle.ReplicationFile] {
		return
	}
	p.Notes = append(p.Notes, "the bundle has another replication password than "+p.Node+", and mysqld keeps the one that it has. "+
		"Unless you have changed it there too, run `resilver setup --cluster "+p.Bundle.Cluster+" --renew --ssh --new-replication-password`")
}

// sourceWithNewPassword returns this replica's settings for connecting to its source, with the new replication password
// filled in. The boolean is true only if --new-replication-password was given, and the server replicates from a cluster
// node with resilver's own account. Otherwise, and after an error, the settings must not be used.
func (p *planner) sourceWithNewPassword(ctx context.Context) (mysql.SourceConfig, bool, error) {
	current := p.Server.Observation.Source()
	if !p.NewReplicationPassword || p.externalSource || current == nil || current.User != bundle.ReplicationUser {
		return mysql.SourceConfig{}, false, nil
	}

	source, err := mysqld.LiveServer{Server: p.Server.sql}.SourceConfig(ctx)
	if err != nil {
		return source, false, err
	}
	source.Password, err = secret.FromFile(p.Config.MySQL.Replication.PasswordFile)
	return source, err == nil, err
}

// planSourceLoginTest adds a step that logs in to the replica's source with the new replication password. It is the
// first step of the plan, so a refused login stops the installation before any change. It adds nothing unless this
// replica's password is to change.
func (p *planner) planSourceLoginTest(ctx context.Context) error {
	source, changesPassword, err := p.sourceWithNewPassword(ctx)
	if !changesPassword {
		return err
	}

	p.addChange("verify that "+source.Host+" accepts the new replication password", func(ctx context.Context) error {
		err := mysql.TryLogin(ctx, source)
		if err != nil && !errors.Is(err, mysql.ErrLoginUntested) {
			return fmt.Errorf("%w. Fix: install on the primary first, with --new-replication-password", err)
		}
		return nil
	})
	return nil
}

// planSourcePassword plans to make a replica reconnect to its source with the new replication password. Under systemd
// the sidecar is stopped during that change. A running sidecar might stop the I/O thread for a failover, and the change
// would start the thread again. planSourcePassword returns an error during a clone or a restart of mysqld, because the
// sidecar must not be stopped then.
func (p *planner) planSourcePassword(ctx context.Context) error {
	source, changesPassword, err := p.sourceWithNewPassword(ctx)
	if !changesPassword {
		return err
	}

	const description = "in mysqld: reconnect to the source with the new replication password"
	store := func(ctx context.Context) error {
		// Cancelling would leave the replication threads stopped.
		return p.Server.sql.SetSourcePassword(context.WithoutCancel(ctx), source)
	}
	if p.NoSystemd {
		p.addChange(description, store)
		return nil
	}

	p.addChange(description+", while "+SidecarUnit+" is stopped", func(ctx context.Context) error {
		_, err := p.Run(ctx, "systemctl", "stop", SidecarUnit)
		if err == nil {
			err = store(ctx)
		}
		_, startErr := p.Run(context.WithoutCancel(ctx), "systemctl", "start", SidecarUnit)
		return errors.Join(err, startErr)
	})
	p.restartSidecar = false // that change starts the sidecar with the new files
	return p.refuseWhileBusy(ctx)
}

// semiSyncReplicaTimeout is longer than managed semi-sync takes to give up on an unreachable replica.
const semiSyncReplicaTimeout = time.Minute

// awaitSemiSyncReplica waits until enough semi-sync replicas are connected for a commit to return, and fails after
// semiSyncReplicaTimeout. It must be called before an account is changed. While such a statement waits for a semi-sync
// acknowledgement, MariaDB admits no login, so no replica could connect to send the acknowledgement.
func (s *Server) awaitSemiSyncReplica(ctx context.Context) error {
	return retry.Until(ctx, semiSyncReplicaTimeout, time.Second, func() (bool, error) {
		if s.commitsWouldBlock(ctx) {
			return false, errors.New("commits are waiting for a semi-sync replica. Fix: run `resilver status` to see why none is connected")
		}
		return true, nil
	})
}

// commitsWouldBlock reports whether a commit would wait now, because semi-sync is active and too few replicas are
// connected to acknowledge it.
func (s *Server) commitsWouldBlock(ctx context.Context) bool {
	semiSync := s.sql.Observe(ctx).SemiSync
	return semiSync.On && !semiSync.FellBackToAsync && semiSync.Clients < max(1, semiSync.RequiredAcks)
}

// acceptsPassword reports whether the replication account can log in to the server with the password.
func (s *Server) acceptsPassword(ctx context.Context, password secret.Secret) bool {
	host, portText, _ := net.SplitHostPort(s.Observation.Address)
	port, err := strconv.Atoi(portText)
	if err != nil {
		return false
	}

	login := mysql.SourceConfig{Host: host, Port: port, User: bundle.ReplicationUser, Password: password}
	login.TLS = !s.isMariaDB() // caching_sha2_password needs it for the first login
	return mysql.TryLogin(ctx, login) == nil
}
