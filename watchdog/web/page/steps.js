// The steps of a rebuild in plain words, in the order in which they come.
export const steps = {
  preflight: ["repeats the safety checks", "before"],
  repair: ["replaces the rows that differ", "rows"],
  quarantine: ["prepares a directory for the old datadir", "before"],
  wipe: ["removes the old data first, as requested", "away"],
  stage: ["clones the donor beside the live datadir", "copy"],
  prepare: ["makes the clone consistent", "copy"],
  own: ["sets the clone's file ownership and server identity", "copy"],
  rehearse: ["test-starts the clone with a temporary mysqld", "trial"],
  keep: ["moves the clone to the backup directory", "copy"],
  stop: ["stops mysqld", "away"],
  swap: ["swaps the clone with the live datadir", "away"],
  start: ["starts mysqld on the new datadir", "away"],
  attach: ["starts replication", "away"],
  verify: ["checks that replication runs and catches up", "proof"],
  settle: ["cleans up", "proof"],
};

// phases of the chart.
export const phases = { before: "preparing", rows: "repairing rows", copy: "cloning", trial: "testing the clone", away: "swapping datadirs", proof: "catching up" };

const of = {
  drill: ["preflight", "quarantine", "stage", "prepare", "own", "rehearse"],
  backup: ["preflight", "quarantine", "stage", "prepare", "own", "rehearse", "keep"],
  rollback: ["preflight", "stop", "swap", "start", "settle"],
};

const some = ["wipe", "repair"];

// stepsOf are those that a rebuild goes through; one that only some have is shown once it
// is there.
export function stepsOf(trigger, now) {
  return of[trigger] ?? Object.keys(steps).filter(s => s !== "keep" && (!some.includes(s) || now === s));
}
