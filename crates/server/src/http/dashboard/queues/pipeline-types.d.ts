// The messages of GetPipeline in JSON, which has 64-bit integers as strings and omits default values.

export interface Lengths {
  count?: string;
  p50Us?: string;
  p99Us?: string;
}

export interface Stage {
  queue: string;
  state: string;
  workingStates?: string[];
  sharesWorkingState?: boolean;
  waiting?: string;
  running?: string;
  delayed?: string;
  workers?: string;
  longestWaitMs?: string;
  waited?: Lengths;
  worked?: Lengths;
  succeeded?: string;
  failed?: string;
  dead?: string;
  completed?: string;
  routes?: { stage?: number; count?: string }[];
  routedElsewhere?: string;
  isResting?: boolean;
  isBottleneck?: boolean;
  isPaused?: boolean;
}
