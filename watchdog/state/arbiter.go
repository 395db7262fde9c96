package state

// TooFewVoters explains why a cluster needs a third node.
const TooFewVoters = "a cluster of fewer than three nodes has no quorum once one is down, because a single node cannot tell " +
	"a dead peer from a network partition"

// AddArbiterHint is the fix for [TooFewVoters].
const AddArbiterHint = "add an arbiter (a small machine without mysqld) with `resilver setup --cluster NAME --add --arbiter NODE=ADDRESS`, " +
	"or a third server; see docs/arbiter.md"
