package peer

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// State asks the named node to probe its mysqld now, and returns the result. It implements [model.Peers].
func (c *Client) State(ctx context.Context, node string) (model.PeerState, error) {
	request := rpc[model.PeerState]{path: statePath, purpose: "for its state"}
	return request.call(ctx, c, node, nil)
}

// ReplicationClient is a Client for role changes and repointing, which must not wait until a node has listed its
// tables.
type ReplicationClient struct{ *Client }

// State asks the named node to probe its mysqld now, and returns the result. Unlike [Client.State], it does not wait
// for the node to list its tables, so the result may lack Contents.
func (c ReplicationClient) State(ctx context.Context, node string) (model.PeerState, error) {
	request := rpc[model.PeerState]{path: statePath + "?" + withoutContents, purpose: "for its state"}
	return request.call(ctx, c.Client, node, nil)
}

// ReplicationAccount asks the named node for the user and password with which its server replicates. Neither the result nor the
// error may be logged.
func (c *Client) ReplicationAccount(ctx context.Context, node string) (model.ReplicationAccount, error) {
	request := rpc[model.ReplicationAccount]{path: accountPath, purpose: "for its replication account"}
	return request.call(ctx, c, node, nil)
}

// Config asks the named node for its values of the configuration keys that can be set cluster-wide.
func (c *Client) Config(ctx context.Context, node string) (model.Settings, error) {
	request := rpc[model.Settings]{path: configPath, purpose: "for its configuration"}
	return request.call(ctx, c, node, nil)
}

// Notifications asks the named node which webhook messages it has delivered or is sending.
func (c *Client) Notifications(ctx context.Context, node string) (model.NotificationLedger, error) {
	request := rpc[model.NotificationLedger]{path: notificationsPath, purpose: "for its notifications"}
	return request.call(ctx, c, node, nil)
}

// Report asks the named node for its last gossip report in full. Unlike [Client.State], it causes no probe.
func (c *Client) Report(ctx context.Context, node string) (state.Report, error) {
	request := rpc[state.Report]{path: reportPath, purpose: "for its report"}
	return request.call(ctx, c, node, nil)
}

// PeerCheck asks the named node to test its connectivity back to this node, and to report its server's settings.
func (c *Client) PeerCheck(ctx context.Context, node string) (model.PeerCheck, error) {
	request := rpc[model.PeerCheck]{
		path:       peerCheckPath,
		purpose:    "for its doctor checks",
		isComplete: func(check model.PeerCheck) bool { return !check.Time.IsZero() },
	}
	return request.call(ctx, c, node, nil)
}

// CheckLogin asks the named node to log in to this node's mysqld as a replica would. The result is nil if the named
// node sees no reason to try, for example because this node would never be promoted.
func (c *Client) CheckLogin(ctx context.Context, node string) (*model.LoginResult, error) {
	request := rpc[*model.LoginResult]{path: loginPath, purpose: "to test its replication login"}
	return request.call(ctx, c, node, nil)
}

type accountVersionRequest struct {
	User string `json:"user"`
}

// AccountVersion asks the named node for the version of an account on its mysqld.
func (c *Client) AccountVersion(ctx context.Context, node, user string) (model.AccountVersion, error) {
	request := rpc[model.AccountVersion]{
		path:       accountVersionPath,
		purpose:    "whether an account has changed",
		isComplete: model.AccountVersion.IsKnown,
	}
	return request.call(ctx, c, node, accountVersionRequest{user})
}

// Objects asks the named node to list its schema objects and accounts. It implements [model.Peers].
func (c *Client) Objects(ctx context.Context, node string) ([]string, error) {
	request := rpc[objectsResponse]{
		path:       objectsPath,
		purpose:    "for its objects",
		isComplete: func(r objectsResponse) bool { return len(r.Objects) > 0 }, // every server has at least one
	}
	response, err := request.call(ctx, c, node, nil)
	return response.Objects, err
}

// DataSettings asks the named node for the settings of its mysqld that a backup records.
func (c *Client) DataSettings(ctx context.Context, node string) (*model.DataSettings, error) {
	request := rpc[*model.DataSettings]{
		path:       dataSettingsPath,
		purpose:    "for its server's settings",
		isComplete: func(s *model.DataSettings) bool { return s != nil && len(s.Variables) > 0 },
	}
	return request.call(ctx, c, node, nil)
}

// Structure asks the named node for hashes of the definitions of its schema objects. It implements [model.Peers].
func (c *Client) Structure(ctx context.Context, node string) (model.SchemaSnapshot, error) {
	request := rpc[schemaResponse]{
		path:       schemaPath,
		purpose:    "for its schema",
		isComplete: func(r schemaResponse) bool { return r.Flavor != "" },
	}
	response, err := request.call(ctx, c, node, nil)
	if err != nil {
		return model.SchemaSnapshot{}, err
	}
	return response.toSnapshot(), nil
}

// TransactionOrigin asks the named node when the transaction with this GTID was committed. The node's binary logs may
// not contain that transaction. The result then describes the first transaction in those logs that originated on the
// same server.
func (c *Client) TransactionOrigin(ctx context.Context, node, gtid string) (model.TransactionOrigin, error) {
	request := rpc[model.TransactionOrigin]{path: originPath, purpose: "when " + gtid + " was committed"}
	return request.call(ctx, c, node, model.TransactionOrigin{GTID: gtid})
}

// Checksums asks the named node for checksums of its tables. If this node holds a lease, req.Token identifies that
// lease.
func (c *Client) Checksums(ctx context.Context, node string, req model.ChecksumRequest) (model.Checksums, error) {
	request := rpc[model.Checksums]{
		path:       checksumsPath,
		purpose:    "for checksums",
		isComplete: func(sums model.Checksums) bool { return req.ListTables || sums.Position != "" },
	}
	return request.call(ctx, c, node, req)
}

// Renew asks the named node to grant a renewal of the primary lease, the primary's time-limited right to accept writes.
// It takes the node's address, because some callers do not run gossip. A node that grants the renewal responds with its
// name, which must be the expected one.
func (c *Client) Renew(ctx context.Context, node, address string, renewal model.LeaseRenewal) (model.LeaseGrant, error) {
	body, err := json.Marshal(renewal)
	if err != nil {
		return model.LeaseGrant{}, err
	}

	// Release 0.6 ignores the query, and responds with only its name.
	response, header, err := c.doWithHeader(ctx, c.byAddr, http.MethodPost, address, renewPath+"?"+withRun, body)
	if err != nil {
		return model.LeaseGrant{}, err
	}
	grantedBy, run, _ := strings.Cut(string(response), "\n")
	if grantedBy != node {
		return model.LeaseGrant{}, fmt.Errorf("a different node responds at %s", address)
	}

	repliedAt, _ := http.ParseTime(header.Get("Date")) // without it the renewal is still granted
	return model.LeaseGrant{Node: node, RunID: state.RunID(run), At: repliedAt}, nil
}

// remotePeer implements [model.Peer] and [model.Restarter] by sending each call to another node's sidecar.
type remotePeer struct {
	client *Client
	node   string
}

// Peer returns a client that sends switchover and failover requests to the named node's sidecar.
func (c *Client) Peer(node string) model.Peer { return remotePeer{c, node} }

// Switchover asks the node to perform a switchover. Failed safety checks are part of the result, not an error.
func (p remotePeer) Switchover(ctx context.Context, req model.SwitchoverRequest) (model.SwitchoverResult, error) {
	request := rpc[model.SwitchoverResult]{path: switchoverPath, purpose: "to perform the switchover"}
	return request.call(ctx, p.client, p.node, req)
}

// SwitchoverStatus asks the node whether it is ready for a switchover that promotes the node named next.
func (p remotePeer) SwitchoverStatus(ctx context.Context, next string) (model.SwitchoverStatus, error) {
	request := rpc[model.SwitchoverStatus]{path: switchoverStatusPath, purpose: "whether it is ready for a switchover"}
	return request.call(ctx, p.client, p.node, roleChangeArgs{Next: next})
}

// WaitForPosition returns once the node's mysqld has executed the GTID position, or fails after the timeout.
func (p remotePeer) WaitForPosition(ctx context.Context, position string, timeout time.Duration) error {
	request := rpc[bool]{
		path:       waitForPositionPath,
		purpose:    "to catch up",
		isComplete: func(reached bool) bool { return reached },
	}
	_, err := request.call(ctx, p.client, p.node, roleChangeArgs{Position: position, Within: timeout})
	return err
}

// Reconcile asks the node to reconfigure its mysqld now, to match the cluster's record of which node is the primary. If
// that makes the mysqld writable, Reconcile returns how long after the request it became writable.
func (p remotePeer) Reconcile(ctx context.Context) (time.Duration, error) {
	request := rpc[time.Duration]{path: reconcilePath, purpose: "to apply the change of primary"}
	return request.call(ctx, p.client, p.node, roleChangeArgs{})
}

// FailoverStatus asks the node for its view of the primary, for use in a failover. It changes nothing.
func (p remotePeer) FailoverStatus(ctx context.Context) (model.FailoverStatus, error) {
	request := rpc[model.FailoverStatus]{path: failoverStatusPath, purpose: "for its view of the primary"}
	return request.call(ctx, p.client, p.node, nil)
}

// CatchUpFrom asks the node to replicate from the node named source during a failover. epoch is the version of the
// primary record that describes this failover. The request applies only while the record has that version.
func (p remotePeer) CatchUpFrom(ctx context.Context, epoch uint64, source string) error {
	request := rpc[bool]{path: catchUpPath, purpose: "to fetch transactions from " + source}
	_, err := request.call(ctx, p.client, p.node, roleChangeArgs{Epoch: epoch, From: source})
	return err
}

// SemiSyncStatus asks the node to make the semi-sync changes in req, if any, and to report its semi-sync status.
func (p remotePeer) SemiSyncStatus(ctx context.Context, req model.SemiSyncRequest) (model.SemiSyncStatus, error) {
	request := rpc[model.SemiSyncStatus]{path: semiSyncPath, purpose: "for its semi-sync status"}
	return request.call(ctx, p.client, p.node, req)
}

// Restarter returns a client that asks the named node's sidecar to restart its mysqld.
func (c *Client) Restarter(node string) model.Restarter { return remotePeer{c, node} }

// hasGuards reports whether the response lists any safety check. An empty response must not count as "all passed".
func hasGuards(check model.RestartCheck) bool { return len(check.Guards) > 0 }

// CheckRestart asks the node to run the safety checks for a restart of its mysqld, without restarting it.
func (p remotePeer) CheckRestart(ctx context.Context, req model.RestartRequest) (model.RestartCheck, error) {
	request := rpc[model.RestartCheck]{
		path:       restartCheckPath,
		purpose:    "whether mysqld can be restarted",
		isComplete: hasGuards,
	}
	return request.call(ctx, p.client, p.node, req)
}

// BeginRestart asks the node to begin a restart of its mysqld if all safety checks pass, and returns their results.
func (p remotePeer) BeginRestart(ctx context.Context, req model.RestartRequest) (model.RestartCheck, error) {
	request := rpc[model.RestartCheck]{path: restartPath, purpose: "to restart mysqld", isComplete: hasGuards}
	return request.call(ctx, p.client, p.node, req)
}

// RestartStatus asks the node for the status of the running or last restart of its mysqld.
func (p remotePeer) RestartStatus(ctx context.Context) (model.RestartStatus, error) {
	request := rpc[model.RestartStatus]{path: restartPath, purpose: "for the status of its restart"}
	return request.call(ctx, p.client, p.node, nil)
}

// Position asks the node for the GTID position of everything that its mysqld has committed.
func (p remotePeer) Position(ctx context.Context) (string, error) {
	request := rpc[string]{path: positionPath, purpose: "for its GTID position"}
	return request.call(ctx, p.client, p.node, nil)
}
