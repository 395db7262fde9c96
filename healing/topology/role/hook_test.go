package role

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/state"
)

// TestHookRunsOncePerRoleChange, once, and again where it has failed, or the primary's server was started anew.
func TestHookRunsOncePerRoleChange(t *testing.T) {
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
				p.Notify(HookInput{Node: "db1", Record: &state.PrimaryRecord{Node: c.primary}, WritablePrimary: c.leads, Started: started})
				time.Sleep(time.Second)
			}
			synctest.Wait()
			if says := (state.State{Conditions: p.Conditions()}); !slices.Equal(told, c.told) || says.Has(c.says) != (c.says != "") {
				t.Errorf("%d: told %v, says %+v", i, told, says.Conditions)
			}
		}
	})
}

func TestHookReceivesTheReasonForEachChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls []string
		startHook := func() *Hook {
			hook := &Hook{SaveState: func(HookState) {}, TriggerProbe: func() {}, Logger: slog.New(slog.DiscardHandler)}
			hook.Exec = func(_ context.Context, s HookState) error {
				calls = append(calls, strings.TrimSpace(fmt.Sprintf("%s %s %s", s.Role, s.Reason, s.Primary)))
				return nil
			}
			go func() { _ = hook.Run(t.Context()) }()
			return hook
		}
		hook := startHook()
		const newHook = "continue with a hook that has never run"

		started, restarted := time.Now(), time.Now().Add(time.Hour)
		db1 := &state.PrimaryRecord{Node: "db1"}
		failedOver := &state.PrimaryRecord{Node: "db2", RoleChange: &state.RoleChange{Failover: &state.Failover{}}}
		switchedBack := &state.PrimaryRecord{Node: "db1", RoleChange: &state.RoleChange{}}
		for i, step := range []struct {
			in   HookInput
			want string
		}{
			{HookInput{Record: switchedBack, WritablePrimary: true, Started: started}, "primary start db1"},
			{HookInput{Record: db1}, ""}, // read-only, but not fenced
			{HookInput{Record: db1, Fenced: true}, "replica fenced"},
			{HookInput{Record: db1, Fenced: true}, ""},
			{HookInput{Record: db1, WritablePrimary: true, Started: started}, "primary unfenced db1"},
			{HookInput{Record: db1, Fenced: true}, "replica fenced"},
			{HookInput{Record: failedOver, Fenced: true}, "replica failover db2"},
			{HookInput{Record: switchedBack, WritablePrimary: true, Started: started}, "primary switchover db1"},
			{HookInput{Record: switchedBack, WritablePrimary: true, Started: restarted}, "primary start db1"},
			{HookInput{Record: &state.PrimaryRecord{Node: "db3"}}, "replica manual db3"},

			{HookInput{}, newHook},
			{HookInput{Record: failedOver}, ""},
			{HookInput{Record: switchedBack, WritablePrimary: true, Started: restarted}, "primary switchover db1"},
		} {
			if step.want == newHook {
				hook = startHook()
				continue
			}
			calls = nil
			step.in.Node = "db1"
			hook.Notify(step.in)
			synctest.Wait()
			if got := strings.Join(calls, ", "); got != step.want {
				t.Errorf("step %d: the hook was called with %q, want %q", i, got, step.want)
			}
		}
	})
}
