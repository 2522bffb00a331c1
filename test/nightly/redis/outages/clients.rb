# The Ruby libraries of outages.test.ts. Run it with `ruby` for redis-rb, or with `sidekiq -r` for Sidekiq.
require "redis"

$stdout.sync = true
SENTINELS = ENV.fetch("REDIS_PORTS").split(",").map { |port| { host: "127.0.0.1", port: port.to_i } }
OPTIONS = {
  url: "redis://mymaster", sentinels: SENTINELS, connect_timeout: 1, read_timeout: 15,
  reconnect_attempts: 1_000_000, reconnect_delay: 0.5, reconnect_delay_max: 0.5
}.freeze

def produce
  Thread.new do
    (1..).each do |job|
      sleep 0.25
      yield job
      print "added #{job}\n"
    rescue Redis::BaseError => e
      print "#{e.is_a?(Redis::CommandError) ? "refused" : "error"} #{e.inspect}\n"
    end
  end
end

if defined?(Sidekiq)
  class Job
    include Sidekiq::Worker

    def perform(job) = print("done #{job}\n")
  end

  Redis.silence_deprecations = true
  Sidekiq.logger.level = Logger::WARN
  Sidekiq.configure_server do |config|
    config.redis = OPTIONS.dup
    config.on(:startup) { produce { |job| Job.perform_async(job) } }
  end
else
  producer, consumer = Array.new(2) { Redis.new(OPTIONS) }
  produce { |job| producer.lpush("redis-rb", job) }
  loop do
    _, job = consumer.brpop("redis-rb", timeout: 5)
    print "done #{job}\n" if job
  end
end
