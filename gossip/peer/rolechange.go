package peer

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"resilver/watchdog/model"
)

// The questions of a switch.
const (
	switchPath   = "/v1/switch"
	standingPath = "/v1/switch/standing"
	awaitPath    = "/v1/switch/await"
	movePath     = "/v1/switch/move"
	testifyPath  = "/v1/switch/testimony"
	fetchPath    = "/v1/switch/fetch"
	renewPath    = "/v1/renew"
)

// asking is what goes with all but the first.
type asking struct {
	Next     string        `json:"next,omitempty"`
	From     string        `json:"from,omitempty"`
	Epoch    uint64        `json:"epoch,omitempty"`
	Position string        `json:"position,omitempty"`
	Within   time.Duration `json:"within,omitempty"`
}

// party is a node's sidecar over its port.
type party struct {
	c    *Client
	node string
}

// Party is the named node's sidecar, for a switch.
func (c *Client) Party(node string) model.Party { return party{c, node} }

func (p party) Switch(ctx context.Context, o model.SwitchOrder) (model.Switched, error) {
	return question[model.Switched]{path: switchPath, what: "to perform the switchover"}.ask(ctx, p.c, p.node, o)
}

func (p party) Standing(ctx context.Context, next string) (model.Standing, error) {
	return question[model.Standing]{path: standingPath, what: "whether it is ready for a switchover"}.ask(ctx, p.c, p.node, asking{Next: next})
}

func (p party) Await(ctx context.Context, position string, within time.Duration) error {
	_, err := question[bool]{path: awaitPath, what: "to catch up", whole: func(has bool) bool { return has }}.ask(ctx, p.c, p.node, asking{Position: position, Within: within})
	return err
}

func (p party) Move(ctx context.Context) (time.Duration, error) {
	return question[time.Duration]{path: movePath, what: "to apply the change of primary"}.ask(ctx, p.c, p.node, asking{})
}

func (p party) Testify(ctx context.Context) (model.Testimony, error) {
	return question[model.Testimony]{path: testifyPath, what: "for its view of the primary"}.ask(ctx, p.c, p.node, nil)
}

func (p party) Fetch(ctx context.Context, epoch uint64, from string) error {
	_, err := question[bool]{path: fetchPath, what: "to fetch transactions from " + from}.ask(ctx, p.c, p.node, asking{Epoch: epoch, From: from})
	return err
}

// Renew asks a node for the primary's lease. It goes by the address, as not every asker has gossip:
// who agrees says his name.
func (c *Client) Renew(ctx context.Context, node, address string, r model.Renewal) error {
	body, err := json.Marshal(r)
	if err == nil {
		body, err = c.do(ctx, c.byAddr, http.MethodPost, address, renewPath, body)
	}
	if err == nil && string(body) != node {
		err = fmt.Errorf("a different node responds at %s", address)
	}
	return err
}
