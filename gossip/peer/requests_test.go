package peer

import (
	"context"
	"errors"
	"reflect"
	"strings"
	"testing"

	"resilver/watchdog/model"
)

func TestMemberGetsReplicationAccount(t *testing.T) {
	c := newCluster(t, "orders")
	a, b := c.openPort("a"), c.openPort("b")
	want, h := model.ReplicationAccount{User: "repl", Password: "s3cret \"é\""}, refusingHandlers()
	h.ReplicationAccount = func(context.Context) (model.ReplicationAccount, error) { return want, nil }
	setHandlers(t, b, h)
	if got, err := a.Client().ReplicationAccount(testContext(t), "b"); err != nil || got != want {
		t.Errorf("%+v, %v", got, err)
	}
}

// The request and the response arrive unchanged, the handler gets the caller's name, and the client recognises a stale
// token.
func TestChecksumsRoundTrip(t *testing.T) {
	c := newCluster(t, "orders")
	a, b := c.openPort("a"), c.openPort("b")
	ctx := testContext(t)
	order := model.ChecksumRequest{ClusterID: "id", Token: 7, MaxRows: 5, Ranges: []model.TableRange{
		{TableName: model.TableName{Schema: "s", Table: "t"}, After: model.Key{"1", "0x00"}, SingleChunk: true}}}
	want := model.Checksums{Position: "u:1-7", RangesDone: 1, Chunks: []model.Chunk{{TableName: order.Ranges[0].TableName, After: model.Key{"1", "0x00"}, Rows: 3, Sum: "12345678901234567890123", ColumnSignature: "x"}}}
	h := refusingHandlers()
	h.Checksums = func(_ context.Context, caller string, got model.ChecksumRequest) (model.Checksums, error) {
		switch {
		case got.Token != 7:
			return model.Checksums{}, model.ErrTokenStale
		case caller != "a" || !reflect.DeepEqual(got, order):
			t.Errorf("%s asks %+v", caller, got)
		case got.MaxRows == 0:
			return model.Checksums{}, nil
		}
		return want, nil
	}
	setHandlers(t, b, h)
	if got, err := a.Client().Checksums(ctx, "b", order); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%+v, %v", got, err)
	}
	order.Token = 6
	if _, err := a.Client().Checksums(ctx, "b", order); !errors.Is(err, model.ErrTokenStale) {
		t.Errorf("a stale token: %v", err)
	}
	order.Token, order.MaxRows = 7, 0
	if _, err := a.Client().Checksums(ctx, "b", order); err == nil || !strings.Contains(err.Error(), "incomplete") {
		t.Errorf("an answer without a position: %v", err)
	}
}

func TestOriginRoundTrip(t *testing.T) {
	c := newCluster(t, "orders")
	a, b := c.openPort("a"), c.openPort("b")
	want := model.TransactionOrigin{GTID: "u:9", At: 1790000000123456}
	h := refusingHandlers()
	h.TransactionOrigin = func(_ context.Context, gtid string) (model.TransactionOrigin, error) {
		if gtid != "u:7" {
			t.Errorf("asked for %s", gtid)
		}
		return want, nil
	}
	setHandlers(t, b, h)
	if got, err := a.Client().TransactionOrigin(testContext(t), "b", "u:7"); err != nil || got != want {
		t.Errorf("%+v, %v", got, err)
	}
}
