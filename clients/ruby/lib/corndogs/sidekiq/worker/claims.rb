# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Claims tasks for the idle threads of a capsule, in one call for all of them.
    class Claims
      # A shutdown waits for the claim, because closing its connection could strand a task until its lease expires.
      WAIT = 1
      MAX_TASKS = 1000
      COOLDOWN_PAUSE = 0.1

      def initialize(capsule, leases, handover, prefetch)
        @leases = leases
        @handover = handover
        @prefetch = prefetch
        @request = request(capsule)
        @headers = { "corndogs-reports" => "handlers", "corndogs-slots" => capsule.concurrency }
        # Prefetch recognizes the tasks under a limit by their reservations.
        @headers.merge!(Sidekiq.settings.prefetch? ? { "corndogs-prefetch" => "auto" } : { "corndogs-confirms" => "late" })
      end

      # Raises if the server rejects the worker's configuration. The block receives the leases that no thread will take.
      def start(&release)
        return if @request[:queues].empty?

        first_claim
        @thread = Background.repeat("claims") do
          closed = @handover.closed?
          unwanted = @handover.remove_unwanted
          release.call(unwanted) if unwanted.any?
          closed ? raise(StopIteration) : meet_demand
        end
      end

      def join(timeout) = @thread&.join(timeout) || @thread&.kill

      private

      def request(capsule)
        weights = capsule.queues.map { |name| Sidekiq.settings.server_queue(name) }.tally
        strict = capsule.respond_to?(:mode) ? capsule.mode == :strict : weights.values.all?(1)
        name = [ENV.fetch("DYNO") { Socket.gethostname }, Process.pid, *(capsule.name unless capsule.name == "default")]
        {
          queues: weights.keys, currentState: "submitted", overrideTimeout: Sidekiq.settings.lease, worker: name.join(":"),
          reportsLostAttempts: true, strictOrder: strict, queueWeights: strict ? {} : weights
        }
      end

      def first_claim
        claim(1, wait: 0, retry_for: 1)
      rescue Unavailable => e
        Background.warn(e.message)
      end

      def meet_demand
        count, waiting = @handover.await_demand
        return if count.zero?

        register
        claim([count, MAX_TASKS].min, wait: waiting ? WAIT : 0, retry_for: Float::INFINITY)
      end

      def register
        Sidekiq.queues.register(@request[:queues], retry_for: 0)
      rescue Error => e
        # On a full disk, the worker must still drain its queues.
        Background.warn(e.message)
      end

      def claim(count, wait:, retry_for:)
        queues = @request[:queues] - Throttling.cooling_queues
        return sleep(COOLDOWN_PAUSE) if queues.empty?

        sent_at = Clock.now
        wanted = @request.merge(queues:, queueWeights: @request[:queueWeights].slice(*queues), waitMs: wait * 1000)
        request = { next: wanted, maxTasks: count }
        # The response to a retry may be old, so its leases need a confirmation.
        response = Sidekiq.cluster.call("GetNextTasks", request, wait:, retry_for:, headers: @headers.merge(@leases.headers)) do
          sent_at = -Float::INFINITY
        end
        leases = response.fetch("tasks", []).map { |fields| Lease.new(Task.new(fields), sent_at) }
        accept(leases, count)
      end

      def accept(leases, requested)
        leases.each { |lease| @leases.add(lease) }
        @prefetch.claimed(leases.map(&:task), requested)
        @handover.give(leases)
      end
    end
  end
end
