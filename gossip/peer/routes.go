package peer

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// rpcHandler makes the answer to one question: bytes as they are, all else as JSON.
type rpcHandler func(ctx context.Context, h *Handlers, r *http.Request) (any, error)

// routes are the questions that a node answers; streams are in tunnel.go.
var routes = map[string]rpcHandler{
	"GET " + statePath: func(ctx context.Context, h *Handlers, r *http.Request) (any, error) {
		if r.URL.RawQuery == withoutContents {
			return h.ReplicationState(ctx, callerName(r))
		}
		return h.State(ctx, callerName(r))
	},
	"GET /v1/account": func(ctx context.Context, h *Handlers, r *http.Request) (any, error) { return h.Account(ctx) },
	"GET /v1/login": func(ctx context.Context, h *Handlers, r *http.Request) (any, error) {
		return h.Login(ctx, callerName(r))
	},
	"GET " + configPath:  func(ctx context.Context, h *Handlers, r *http.Request) (any, error) { return h.Config(ctx) },
	"GET " + secretsPath: func(ctx context.Context, h *Handlers, r *http.Request) (any, error) { return secretsFor(h, r), nil },
	"GET " + peerCheckPath: func(ctx context.Context, h *Handlers, r *http.Request) (any, error) {
		return h.PeerCheck(ctx, callerName(r))
	},
	"GET " + notificationsPath: func(_ context.Context, h *Handlers, _ *http.Request) (any, error) {
		return h.Notifications(), nil
	},
	"GET " + schemaPath: func(ctx context.Context, h *Handlers, r *http.Request) (any, error) {
		is, err := h.Structure(ctx)
		return newSchemaResponse(is), err
	},
	"GET /v1/objects": func(ctx context.Context, h *Handlers, r *http.Request) (any, error) {
		list, err := h.Objects(ctx)
		return objectsResponse{list}, err
	},
	"POST /v1/lease": func(ctx context.Context, h *Handlers, r *http.Request) (any, error) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", errBadRequest, err)
		}
		return h.Lease(ctx, callerName(r), body)
	},
	// Only older releases ask for GTID arithmetic, as when they rebuild a dead server.
	"POST /v1/gtid-subtract": withJSONRequest(func(_ context.Context, _ *Handlers, _ string, q gtidSubtractRequest) (any, error) {
		result, err := gtidset.Subtract(q.A, q.B)
		return gtidResponse{&result}, err
	}),
	"POST /v1/gtid-beyond": withJSONRequest(func(_ context.Context, _ *Handlers, _ string, q errantGTIDsRequest) (any, error) {
		result, err := state.ErrantGTIDs(q.Set, q.ServerID, state.Observation{Executed: q.Executed, Replicated: q.Replicated, ServerID: q.PrimaryID})
		return gtidResponse{&result}, err
	}),
	"POST /v1/checksums": withJSONRequest(func(ctx context.Context, h *Handlers, caller string, q model.ChecksumRequest) (any, error) {
		return h.Checksums(ctx, caller, q)
	}),
	"POST /v1/origin": withJSONRequest(func(ctx context.Context, h *Handlers, caller string, q model.TransactionOrigin) (any, error) {
		return h.Origin(ctx, q.GTID)
	}),
	"POST " + switchoverPath: withJSONRequest(func(ctx context.Context, h *Handlers, _ string, q model.SwitchoverRequest) (any, error) {
		return h.Peer.Switchover(ctx, q)
	}),
	"POST " + switchoverStatusPath: withJSONRequest(func(ctx context.Context, h *Handlers, _ string, q roleChangeArgs) (any, error) {
		return h.Peer.SwitchoverStatus(ctx, q.Next)
	}),
	"POST " + waitForPositionPath: withJSONRequest(func(ctx context.Context, h *Handlers, _ string, q roleChangeArgs) (any, error) {
		return true, h.Peer.WaitForPosition(ctx, q.Position, q.Within)
	}),
	"POST " + reconcilePath: func(ctx context.Context, h *Handlers, _ *http.Request) (any, error) { return h.Voter.Reconcile(ctx) },
	"GET " + failoverStatusPath: func(ctx context.Context, h *Handlers, _ *http.Request) (any, error) {
		return h.Voter.FailoverStatus(ctx)
	},
	"POST " + catchUpPath: withJSONRequest(func(ctx context.Context, h *Handlers, _ string, q roleChangeArgs) (any, error) {
		return true, h.Peer.CatchUpFrom(ctx, q.Epoch, q.From)
	}),
	"POST " + semiSyncPath: withJSONRequest(func(ctx context.Context, h *Handlers, _ string, q model.SemiSyncRequest) (any, error) {
		return h.Peer.SemiSyncStatus(ctx, q)
	}),
	"POST " + restartCheckPath: withJSONRequest(func(ctx context.Context, h *Handlers, _ string, q model.RestartRequest) (any, error) {
		return h.Restarter.CheckRestart(ctx, q)
	}),
	"POST " + restartPath: withJSONRequest(func(ctx context.Context, h *Handlers, _ string, q model.RestartRequest) (any, error) {
		return h.Restarter.BeginRestart(ctx, q)
	}),
	"GET " + restartPath: func(ctx context.Context, h *Handlers, _ *http.Request) (any, error) {
		return h.Restarter.RestartStatus(ctx)
	},
	"GET " + positionPath: func(ctx context.Context, h *Handlers, _ *http.Request) (any, error) {
		return h.Restarter.Position(ctx)
	},
	"POST " + renewPath: withJSONRequest(func(_ context.Context, h *Handlers, caller string, q model.LeaseRenewal) (any, error) {
		node, err := h.Renew(caller, q)
		return []byte(node), err
	}),
}

// withJSONRequest is for questions that are asked in JSON.
func withJSONRequest[Q any](answer func(ctx context.Context, h *Handlers, caller string, q Q) (any, error)) rpcHandler {
	return func(ctx context.Context, h *Handlers, r *http.Request) (any, error) {
		var q Q
		if err := json.NewDecoder(r.Body).Decode(&q); err != nil {
			return nil, fmt.Errorf("%w: %w", errBadRequest, err)
		}
		return answer(ctx, h, callerName(r), q)
	}
}

// rpc is one that a node is asked, whose answer is an A.
type rpc[A any] struct {
	path    string
	purpose string // is asked, for errors
	// isComplete says that an answer has what every one has; nil: there is no such thing.
	isComplete func(A) bool
}

// call asks the named node; given is what goes with the question, nil for nothing. The error is
// model.ErrOlderRelease where the node's sidecar does not know the question.
func (q rpc[A]) call(ctx context.Context, c *Client, node string, given any) (answer A, err error) {
	method, body := http.MethodGet, []byte(nil)
	if given != nil {
		method = http.MethodPost
		body, err = json.Marshal(given)
	}
	if err == nil {
		body, err = c.do(ctx, c.byNode, method, node, q.path, body)
	}
	if err == nil {
		err = json.Unmarshal(body, &answer)
	}
	if err == nil && q.isComplete != nil && !q.isComplete(answer) {
		err = errors.New("the response is incomplete")
	}
	if no, is := errors.AsType[*RemoteError](err); is && no.Status == http.StatusNotFound {
		err = model.ErrOlderRelease
	}
	if err != nil {
		return *new(A), fmt.Errorf("ask %s %s: %w", node, q.purpose, err)
	}
	return answer, nil
}

// State asks the named node to probe its mysqld now (model.Peers).
func (c *Client) State(ctx context.Context, node string) (model.PeerState, error) {
	return rpc[model.PeerState]{path: statePath, purpose: "for its state"}.call(ctx, c, node, nil)
}

// withoutContents is the query that selects [Handlers.ReplicationState]. Older releases ignore it and send the
// whole state.
const withoutContents = "contents=no"

// ReplicationClient is a Client for role changes and repointing, which must not wait until a node has listed its
// tables.
type ReplicationClient struct{ *Client }

// State is [Client.State], but the response may lack Contents.
func (c ReplicationClient) State(ctx context.Context, node string) (model.PeerState, error) {
	return rpc[model.PeerState]{path: statePath + "?" + withoutContents, purpose: "for its state"}.call(ctx, c.Client, node, nil)
}

// Account asks the named node by which account its server replicates. Neither the answer nor
// an error of it may be logged.
func (c *Client) Account(ctx context.Context, node string) (model.ReplicationAccount, error) {
	return rpc[model.ReplicationAccount]{path: "/v1/account", purpose: "for its replication account"}.call(ctx, c, node, nil)
}

// Config asks the named node for the keys that can be set for all nodes.
func (c *Client) Config(ctx context.Context, node string) (model.Settings, error) {
	return rpc[model.Settings]{path: configPath, purpose: "for its configuration"}.call(ctx, c, node, nil)
}

// PeerCheck asks the named node how it sees the way back, and what its server is set to.
func (c *Client) PeerCheck(ctx context.Context, node string) (model.PeerCheck, error) {
	return rpc[model.PeerCheck]{peerCheckPath, "for its doctor checks",
		func(a model.PeerCheck) bool { return !a.Time.IsZero() }}.call(ctx, c, node, nil)
}

// Login has the named node log in at this one's server as a replica of it would; nil where
// there is no call for that.
func (c *Client) Login(ctx context.Context, node string) (*model.LoginResult, error) {
	return rpc[*model.LoginResult]{path: "/v1/login", purpose: "to test its replication login"}.call(ctx, c, node, nil)
}

// objectsResponse is what was made by SQL.
type objectsResponse struct {
	Objects []string `json:"objects"`
}

// Objects asks the named node for what was made by SQL there (model.Peers).
func (c *Client) Objects(ctx context.Context, node string) ([]string, error) {
	out, err := rpc[objectsResponse]{"/v1/objects", "for its objects",
		func(a objectsResponse) bool { return len(a.Objects) > 0 }}.call(ctx, c, node, nil) // there is always one
	return out.Objects, err
}

// Origin asks the named node when a transaction was made that is in its binary logs. Where
// it is not, the answer is the first one there of the same server.
func (c *Client) Origin(ctx context.Context, node, gtid string) (model.TransactionOrigin, error) {
	return rpc[model.TransactionOrigin]{path: "/v1/origin", purpose: "when " + gtid + " was committed"}.call(ctx, c, node, model.TransactionOrigin{GTID: gtid})
}

// Checksums asks the named node for checksums of its tables, under the lease.
func (c *Client) Checksums(ctx context.Context, node string, order model.ChecksumRequest) (model.Checksums, error) {
	return rpc[model.Checksums]{"/v1/checksums", "for checksums",
		func(a model.Checksums) bool { return order.ListTables || a.Position != "" }}.call(ctx, c, node, order)
}

// gtidSubtractRequest asks for a - b.
type gtidSubtractRequest struct {
	A string `json:"a,omitempty"`
	B string `json:"b,omitempty"`
}

// errantGTIDsRequest asks what of a set the primary does not have.
type errantGTIDsRequest struct {
	Set        string `json:"set,omitempty"`
	ServerID   uint32 `json:"server_id,omitempty"`
	Executed   string `json:"executed,omitempty"`   // of the primary
	Replicated string `json:"replicated,omitempty"` // of the primary
	PrimaryID  uint32 `json:"primary_id,omitempty"` // its server_id
}

// gtidResponse is the GTID set that answers these.
type gtidResponse struct {
	Result *string `json:"result"`
}
