# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Claims tasks for the idle threads of a capsule, in one call for all of them.
    class Claims
      # A shutdown waits for the claim, because closing its connection could strand a task until its lease expires.
      WAIT = 1
      MAX_TASKS = 1000

      def initialize(capsule, leases)
        @leases = leases
        @request = request(capsule)
        @headers = {
          "corndogs-reports" => "handlers", "corndogs-slots" => capsule.concurrency,
          "corndogs-instance" => SecureRandom.hex(8)
        }
        @ready = []
        @idle = 0
        @lock = Mutex.new
        @supply = ConditionVariable.new
        @demand = ConditionVariable.new
      end

      # Raises if the server rejects the worker's configuration. The block receives the leases that are left after `close`.
      def start(&release)
        return if @request[:queues].empty?

        first_claim
        @thread = Background.repeat("claims") do
          count = await_demand
          next claim_patiently(count) unless closed?

          @lock.synchronize { @ready.slice!(0..) }.each(&release)
          raise StopIteration
        end
      end

      # Waits for a lease. Returns nil once closed.
      def take
        @lock.synchronize do
          @idle += 1
          @demand.signal
          @supply.wait(@lock) while @ready.empty? && !closed?
          @ready.shift unless closed?
        ensure
          @idle -= 1
        end
      end

      def close
        @lock.synchronize do
          @closed = true
          [@supply, @demand].each(&:broadcast)
        end
      end

      def closed? = @closed == true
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

      def await_demand
        @lock.synchronize do
          @demand.wait(@lock) until closed? || @idle > @ready.size
          [@idle - @ready.size, MAX_TASKS].min
        end
      end

      def first_claim
        claim(1, wait: 0, retry_for: 1)
      rescue Unavailable => e
        Background.warn(e.message)
      end

      def claim_patiently(count)
        begin
          Sidekiq.queues.register(@request[:queues], retry_for: 0)
        rescue Error => e
          # On a full disk, the worker must still drain its queues.
          Background.warn(e.message)
        end
        claim(count, wait: WAIT, retry_for: Float::INFINITY)
      end

      def claim(count, wait:, retry_for:)
        sent_at = Clock.now
        request = { next: @request.merge(waitMs: wait * 1000), maxTasks: count }
        # The response to a retry may be old, so its leases need a confirmation.
        response = Sidekiq.cluster.call("GetNextTasks", request, wait:, retry_for:, headers: @headers) do
          sent_at = -Float::INFINITY
        end
        leases = response.fetch("tasks", []).map { |fields| Lease.new(Task.new(fields), sent_at) }
        leases.each { |lease| @leases.add(lease) }
        @lock.synchronize { @ready.concat(leases).size.times { @supply.signal } }
      end
    end
  end
end
