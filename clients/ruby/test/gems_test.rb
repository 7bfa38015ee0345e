# frozen_string_literal: true

require_relative "support/helper"

# The gems are not packaged for Debian, so these stand-ins have only the parts that Corndogs calls or patches.
class GemsTest < SidekiqTest
  module Throttled
    VERSION = "2.1.0"
    THROTTLED = [] # rubocop:disable Style/MutableConstant
    Cooldown = Struct.new(:queues) do
      def notify_throttled(queue) = EVENTS << [:throttled, queue]
      def notify_admitted(_queue) = nil
    end
    class Strategy; end

    def self.cooldown = @cooldown ||= Cooldown.new([])
    def self.throttled?(json) = !THROTTLED.delete(JSON.parse(json)["jid"]).nil?
    def self.requeue_throttled(work) = Strategy.new.send(:re_enqueue_throttled, work, JSON.parse(work.job)["to"] || work.queue)
  end

  module UniqueJobs
    VERSION = "8.1.0"
    Key = Struct.new(:locked)
    Locksmith = Struct.new(:job) { def unlock = UniqueJobs.redis { _1.call("HDEL", job["lock_digest"], job["jid"]) } }

    def self.redis(&) = Sidekiq.redis(&)

    module OnConflict
      Replace = Struct.new(:lock_digest, :redis_pool) { def delete_job_by_digest = nil }
    end

    module Orphans
      RubyReaper = Class.new { def belongs_to_job?(_digest) = false }
    end

    module Middleware
      class Client
        def call(_class, job, *)
          yield if UniqueJobs.redis do |redis|
            free = (redis.call("HKEYS", job["lock_digest"]) - [job["jid"]]).empty?
            free && redis.call("HSET", job["lock_digest"], job["jid"], 1)
          end
        end
      end

      class Server
        include Sidekiq::ServerMiddleware

        def call(*) = yield
      end
    end
  end

  def teardown
    super
    Sidekiq.send(:remove_const, :Throttled) if Sidekiq.const_defined?(:Throttled, false)
    Object.send(:remove_const, :SidekiqUniqueJobs) if Object.const_defined?(:SidekiqUniqueJobs)
    Sidekiq.default_configuration.client_middleware.remove(UniqueJobs::Middleware::Client)
    Sidekiq.default_configuration.server_middleware.remove(UniqueJobs::Middleware::Server)
  end

  def throttle(*jids)
    Sidekiq.const_set(:Throttled, Throttled)
    Corndogs::Sidekiq::Throttling.install
    Throttled::THROTTLED.replace(jids)
  end

  def use_unique_jobs
    Object.const_set(:SidekiqUniqueJobs, UniqueJobs)
    Sidekiq.default_configuration.client_middleware.add(UniqueJobs::Middleware::Client)
    Sidekiq.default_configuration.server_middleware.add(UniqueJobs::Middleware::Server)
    Echo.set(lock_digest: "lock")
  end

  # With `on_conflict: :reject`, sidekiq-unique-jobs would otherwise run the death handlers, which free the running job's lock.
  def test_dead_set_kill_keeps_its_arity
    assert_equal(-2, Sidekiq::DeadSet.instance_method(:kill).arity)
  end

  def test_throttled_job_waits_behind_the_others_and_uses_no_attempt
    throttle(jid = Echo.perform_async("first"))
    Echo.perform_async("second")
    work
    assert_equal [[:throttled, "queue:default"], ["second"], ["first"]], Array.new(3) { event }
    refute await(jid, :completed).key?("failedAttempts")
  end

  def test_throttled_job_can_move_and_a_cooling_queue_is_skipped
    throttle(jid = Echo.set(to: "cooling").perform_async("moved"))
    Throttled.cooldown.queues = ["queue:cooling"]
    work(%w[cooling default])
    assert_equal :throttled, event.first
    await(jid, :waiting, queue: queue("cooling"))
    Echo.perform_async("later")
    assert_equal ["later"], event
    Throttled.cooldown.queues = []
    assert_equal ["moved"], event
  end

  def test_reaper_and_replace_find_the_job_that_holds_a_lock
    jid = use_unique_jobs.perform_in(3600, "old")
    reaper = UniqueJobs::Orphans::RubyReaper.new
    replace = UniqueJobs::OnConflict::Replace.new("lock")
    assert reaper.belongs_to_job?("lock")
    assert_includes replace.delete_job_by_digest, jid
    assert_equal [false, nil, "canceled"], [reaper.belongs_to_job?("lock"), replace.delete_job_by_digest, task(jid)["status"]]
  end

  def test_failed_enqueue_leaves_no_lock
    unique = use_unique_jobs
    assert_raises(Corndogs::Sidekiq::Rejected) { unique.perform_async("x" * 1_100_000) }
    refute_nil unique.perform_async
  end

  def test_job_takes_its_lock_when_it_becomes_due
    jid = use_unique_jobs.perform_in(3600, "due")
    redis("DEL", "lock")
    work
    update(jid, dueTime: 0)
    assert_equal [["due"], [jid]], [event, redis("HKEYS", "lock")]
  end

  def test_gems_that_cannot_work_are_named_with_their_remedy
    refusal = ->(**options) { assert_raises(Corndogs::Sidekiq::Unsupported) { install(**options) }.message }
    Object.const_set(:SidekiqUniqueJobs, Module.new).const_set(:VERSION, "9.0.0.alpha1")
    assert_match(/sidekiq-unique-jobs ~> 8.0, but this is 9/, refusal.call)
    assert_match(/sidekiq-unique-jobs .*unique_key/, refusal.call(redis: false))
    throttle
    assert_match(/sidekiq-throttled .*limit set/, refusal.call(redis: false))
  end
end
