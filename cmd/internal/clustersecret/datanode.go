package clustersecret

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"time"

	"resilver/cmd/internal/bundle"
	"resilver/cmd/internal/membership"
	"resilver/config"
	"resilver/config/secret"
	"resilver/healing/accounts"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// DataNode keeps what a data node derives from the cluster secret consistent with the other nodes: certificates,
// accounts and the gossip key. It is nil outside containers.
type DataNode struct {
	*syncer
	// Accounts keeps the MySQL accounts in step with the secret. The caller runs it.
	Accounts *accounts.Reconciler

	initialReplicationPassword secret.Secret
	initialSecretID            string // the secret from which the key in cluster.gossip_key_file was derived

	// Only the goroutine of Run uses these two fields.
	rotationNotDueAt time.Time // when a rotation of the gossip key was last found unnecessary or premature
	rotationTriedAt  time.Time // when this node last requested one
}

// DataNodeOptions configure a [DataNode].
type DataNodeOptions struct {
	Keyring *Keyring
	Roster  membership.Roster
	// ReplicationPassword was read from mysql.replication.password_file at the sidecar's start.
	ReplicationPassword secret.Secret
	// Accounts configures the reconciler of the MySQL accounts. NewDataNode sets the fields that depend on the secret.
	Accounts accounts.Options
	Logger   *slog.Logger
}

// NewDataNode returns a DataNode. It contacts neither the server nor other nodes.
func NewDataNode(opts DataNodeOptions) (_ *DataNode, err error) {
	k := &DataNode{
		syncer:                     newSyncer(opts.Keyring, opts.Roster, opts.Logger),
		initialReplicationPassword: opts.ReplicationPassword,
		initialSecretID:            opts.Keyring.Status().Valid[0],
		rotationNotDueAt:           time.Now(),
	}

	cfg := opts.Roster.Config.MySQL
	hasCustomPassword := cfg.Replication.User == ReplicationUser &&
		cfg.Replication.PasswordFile != k.keyring.KeyFilePath(ReplicationFile)
	if hasCustomPassword {
		k.keyring.SetCustomPassword(opts.ReplicationPassword)
	}

	opts.Accounts.User = ReplicationUser
	opts.Accounts.SidecarPasswordFile = cfg.PasswordFile
	opts.Accounts.DesiredPasswords = k.desiredPasswords
	opts.Accounts.SecretHasQuorum = func(ctx context.Context) bool { return k.keyring.QuorumAgrees(k.syncWithPeers(ctx)) }
	opts.Accounts.NodesWithWrongAccount = func(context.Context) []string {
		return k.lastPeers.Load().NamesWhere(func(p Peer) bool { return p.Reported != nil && p.Reported.AccountDiffers })
	}
	k.Accounts, err = accounts.New(opts.Accounts)
	return k, err
}

// ReplicationPassword returns the current password of the replication account, which the configuration section
// mysql.replication names. If the password is derived from the cluster secret, it changes with that secret. Otherwise
// it is initial, which was read at the sidecar's start. keyring is nil outside containers.
func ReplicationPassword(cfg *config.Config, keyring *Keyring, initial secret.Secret) secret.Secret {
	if keyring != nil && cfg.MySQL.Replication.PasswordFile == keyring.KeyFilePath(ReplicationFile) {
		_, password := keyring.Passwords()
		return password
	}
	return initial
}

// SidecarPasswords returns the passwords to try for the sidecar's MySQL account, whose password is stored in file.
func (r *Keyring) SidecarPasswords(file string) []secret.Secret {
	return accounts.CandidatePasswords(file, r.desiredSidecarPassword(file))
}

// desiredSidecarPassword is empty unless resilver has created the account whose password is stored in file.
func (r *Keyring) desiredSidecarPassword(file string) (password secret.Secret) {
	if filepath.Base(file) == bundle.PasswordFile {
		password, _ = r.Passwords()
	}
	return password
}

// desiredPasswords returns the passwords that the sidecar's MySQL account and the replication account should have. It
// sets a password only if resilver has created that account. For an account that the operator has configured, the
// password stays empty, so that the account is left alone.
func (k *DataNode) desiredPasswords() (passwords accounts.Passwords) {
	cfg := k.roster.Config.MySQL
	passwords.Sidecar = k.keyring.desiredSidecarPassword(cfg.PasswordFile)
	if cfg.Replication.User == ReplicationUser {
		passwords.Replication = ReplicationPassword(k.roster.Config, k.keyring, k.initialReplicationPassword)
	}
	return passwords
}

// Run keeps this node's cluster secrets in step with those of the other nodes, and replaces the gossip key if the
// holder of a revoked secret may know it. It runs until ctx is cancelled.
func (k *DataNode) Run(ctx context.Context) error {
	return k.runSync(ctx, k.isGossipKeyStale, k.rotateStaleGossipKey)
}

// Findings returns the problems with the cluster secret, according to the peers' last responses. It returns nothing if
// k is nil, as it is outside containers, where there is no cluster secret.
func (k *DataNode) Findings() []admin.Finding {
	if k == nil {
		return nil
	}
	return k.lastFindings()
}

// FindingsNow queries the peers, and then returns the problems with the cluster secret. It returns nothing if k is nil.
func (k *DataNode) FindingsNow(ctx context.Context) []admin.Finding {
	if k != nil {
		k.syncWithPeers(ctx)
	}
	return k.Findings()
}

// Status rereads the secret file, and returns the IDs of this node's cluster secrets. The result also lists the
// passwords and keys that have yet to be updated. It is the zero value if k is nil, as it is outside containers, where
// there is no cluster secret.
func (k *DataNode) Status() model.Secrets {
	if k == nil {
		return model.Secrets{}
	}

	status := k.keyring.Reload()
	accountState := k.Accounts.State()
	status.AccountDiffers = accountState.AccountDiffers
	if accountState.Pending != "" {
		status.Pending = append(status.Pending, accountState.Pending)
	}
	if k.isGossipKeyStale() || k.isGossipKeyRotating() {
		status.Pending = append(status.Pending, pendingGossipKey)
	}
	return status
}

// RefuseWeakSecret keeps a new cluster from being created with a guessable cluster secret. The parameter decision says
// whether a new container's mysqld starts as the primary or as a replica. If the secret is weak, the result is a
// decision to keep waiting, with the reason. The decision is returned unchanged if the secret is strong, if the node
// starts as a replica, or if the cluster has ever had a primary.
func (k *DataNode) RefuseWeakSecret(decision policy.FirstStart, view state.View) policy.FirstStart {
	if k == nil || decision.Role == state.RoleReplica || view.Primary != nil || k.keyring.WeakReason() == "" {
		return decision
	}

	reason := fmt.Sprintf("cannot create a new cluster with the secret in %s, which %s: replace it with the output of `%s`, and restart all nodes",
		k.keyring.Source(), k.keyring.WeakReason(), GenerateCommand)
	if decision.Role == state.RoleUnknown {
		reason += "; if the secret belongs to an existing cluster: " + decision.Reason
	}
	return policy.FirstStart{Role: state.RoleUnknown, Reason: reason}
}

// AccountVerifiedAt returns [accounts.State.AccountVerifiedAt], or the zero time if there is no cluster secret.
func (k *DataNode) AccountVerifiedAt() time.Time {
	if k == nil {
		return time.Time{}
	}
	return k.Accounts.State().AccountVerifiedAt
}
