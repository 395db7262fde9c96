package role

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/state"
)

// TestProgramIsToldEachChange, once, and again where it has failed, or the primary's server was started anew.
func TestProgramIsToldEachChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var told []state.Role
		var fails error
		p := &Hook{SaveState: func(HookState) {}, TriggerProbe: func() {}, Logger: slog.New(slog.DiscardHandler), Exec: func(_ context.Context, is HookState) error {
			mu.Lock()
			defer mu.Unlock()
			told = append(told, is.Role)
			return fails
		}}
		go func() { _ = p.Run(t.Context()) }()
		started := time.Now()
		for i, c := range []struct {
			primary      string
			leads, fails bool
			restarted    bool
			told         []state.Role
			says         state.ID
		}{
			{primary: "db2"}, // it never was the primary
			{primary: "db1"}, // nor is it open yet
			{primary: "db1", leads: true, told: []state.Role{state.RolePrimary}, says: state.OnRoleRan},
			{primary: "db1", says: state.OnRoleRan}, // a switch that is given up
			{primary: "db1", leads: true, says: state.OnRoleRan},
			{primary: "db1", leads: true, restarted: true, told: []state.Role{state.RolePrimary}, says: state.OnRoleRan},
			{primary: "db2", fails: true, told: []state.Role{state.RoleReplica, state.RoleReplica}, says: state.OnRoleFailed},
			{primary: "db2", told: []state.Role{state.RoleReplica}, says: state.OnRoleRan},
			{primary: "db3", says: state.OnRoleRan},
		} {
			mu.Lock()
			if told, fails = nil, nil; c.fails {
				fails = errors.New("no DNS")
			}
			mu.Unlock()
			if c.restarted {
				started = time.Now()
			}
			for range 10 {
				p.Notify("db1", &state.PrimaryRecord{Node: c.primary}, c.leads, started)
				time.Sleep(time.Second)
			}
			synctest.Wait()
			if says := (state.State{Conditions: p.Conditions()}); !slices.Equal(told, c.told) || says.Has(c.says) != (c.says != "") {
				t.Errorf("%d: told %v, says %+v", i, told, says.Conditions)
			}
		}
	})
}
