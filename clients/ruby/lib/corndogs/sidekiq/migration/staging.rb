# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Holds jobs in Redis while they move to Corndogs, out of reach of workers without this gem.
    #
    # A staged job already has its task's uuid, so any process can finish the move without duplicating it.
    class Staging
      KEY = "corndogs:importing"
      # KEYS: the staging hash and the source. ARGV: a uuid and a job, repeatedly. Returns the uuids and their records.
      STAGE = <<~LUA
        local staged, is_list = {}, redis.call("TYPE", KEYS[2]).ok == "list"
        for i = 1, #ARGV, 2 do
          local job, score = ARGV[i + 1], "0"
          if not is_list then score = redis.call("ZSCORE", KEYS[2], job) end
          if (is_list and redis.call("LREM", KEYS[2], -1, job) or redis.call("ZREM", KEYS[2], job)) == 1 then
            local record = KEYS[2] .. "\\n" .. score .. "\\n" .. job
            redis.call("HSET", KEYS[1], ARGV[i], record)
            staged[#staged + 1] = { ARGV[i], record }
          end
        end
        return staged
      LUA
      # `key` is the job's list or sorted set in Redis.
      Entry = Struct.new(:uuid, :key, :score, :json)

      def initialize(config)
        @config = config
      end

      def redis(*command) = @config.redis { |connection| connection.call(*command) }

      # Omits the jobs that another process has taken meanwhile.
      def stage(key, jobs)
        uuids = Array.new(jobs.size) { uuid }.sort
        jobs.empty? ? [] : entries(redis("EVAL", STAGE, 2, KEY, key, *uuids.zip(jobs).flatten))
      end

      def each_batch = scan("HSCAN", KEY) { |pairs| yield entries(pairs.sort) }
      def delete(uuids) = uuids.empty? ? 0 : redis("HDEL", KEY, *uuids)
      def size = redis("HLEN", KEY)

      def scan(command, key)
        cursor = "0"
        loop do
          cursor, values = redis(command, key, cursor, "COUNT", 200)
          yield values.each_slice(2).to_a
          break if cursor == "0"
        end
      end

      private

      def entries(pairs)
        pairs.map { |uuid, record| Entry.new(uuid, *record.b.split("\n", 3).each { _1.force_encoding(Encoding::UTF_8) }) }
      end

      # Version 7, which sorts by time.
      def uuid = "#{format("%012x", Clock.wall * 1000).insert(8, "-")}-7#{SecureRandom.uuid[15..]}"
    end
  end
end
