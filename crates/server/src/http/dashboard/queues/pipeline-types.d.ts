// The messages of GetPipeline and GetQueue in JSON, which has 64-bit integers as strings and omits default values.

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

export interface StageSettings {
  stage: string;
  maxAttempts?: string;
  retryBackoff?: { initial?: string };
  claimTimeout?: string;
  timeLimit?: string;
  maxInFlight?: string;
  rateLimit?: { amount?: string; per?: string };
  acceptableWait?: string;
  maxWait?: string;
  afterMaxWait?: string;
  releasesKey?: boolean;
}

export interface QueueSettings {
  queue: string;
  stages?: StageSettings[];
  pausedStates?: { state: string }[];
}

/** What the queue's page provides to the controls of its stages. */
export interface StageActions {
  /** Opens the dialog with a stage's settings. */
  edit: (target: { queue: string; stage: string }) => void;
  may: (role: string) => boolean;
  done: () => void;
}
