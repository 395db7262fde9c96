package policy

import (
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// lacksUnloggedTransactions says that the primary has transactions which it can give to no replica, and which this
// node has neither executed nor received. mysqldump's own way leaves such behind: its rows are in
// no binary log, and `SET GTID_PURGED` counts them as executed. All replicas break alike at the
// next write to these tables. A copy cures each, and only an operator knows whether it should:
// the dump may have taken the place of tables that only the replicas still have.
func (in Input) lacksUnloggedTransactions() bool {
	at := model.PurgedAt(in.View, in.View.Self, in.Policy.MaxReportAge)
	return !at.IsZero() && at.Unix() <= 0
}

// unloggedCondition is that cause; it has no id where it is none, or the node's own diagnosis.
func (in Input) unloggedCondition(primary string) state.Condition {
	if in.Facts == nil || in.Facts.Unlogged.Problem == "" || in.State.Purged() {
		return state.Condition{}
	}
	return state.Condition{ID: state.Unlogged, Node: primary, Quoted: in.Facts.Unlogged.Problem}
}
