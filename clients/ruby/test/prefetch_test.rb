# frozen_string_literal: true

require_relative "support/helper"

class PrefetchTest < SidekiqTest
  def setup = install(prefetch: true)
  def claimed(**fields) = Corndogs::Sidekiq::Task.new({ attempt: "1", **fields }.transform_keys(&:to_s))

  def prefetch(run_time, tasks = [claimed])
    Corndogs::Sidekiq::Prefetch.new(10).tap do |prefetch|
      100.times { prefetch.ran(run_time) }
      prefetch.claimed(tasks, 1)
    end
  end

  def test_only_a_backlog_of_short_jobs_without_limits_is_prefetched
    assert_equal [100, 7, 0], [prefetch(0.0), prefetch(0.04), prefetch(1.0)].map(&:size)
    assert_equal [0, 0], [prefetch(0.0, []), prefetch(0.0, [claimed(isReserved: true)])].map(&:size)
    install
    assert_equal 0, prefetch(0.0).size
  end

  def test_deferred_task_is_offered_again_after_the_others
    handover = Corndogs::Sidekiq::Handover.new(prefetch(1.0))
    first, second = Array.new(2) { Corndogs::Sidekiq::Lease.new(claimed, 0.0) }
    handover.defer(first)
    handover.give([second])
    assert_equal [second, first], [handover.take, handover.take]
    handover.defer(first)
    handover.close
    assert_equal [[first], false], [handover.remove_unwanted, handover.defer(second)]
  end

  def test_tasks_behind_long_jobs_are_released_and_not_claimed_again
    handover = Corndogs::Sidekiq::Handover.new(policy = prefetch(0.0))
    handover.give(leases = Array.new(3) { Corndogs::Sidekiq::Lease.new(claimed, 0.0) })
    assert_equal leases.shift, handover.take
    sleep Corndogs::Sidekiq::Prefetch::MAX_WAIT + 0.01
    assert_equal [leases, 0], [handover.remove_unwanted, policy.size]
  end
end
