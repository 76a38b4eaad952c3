# What `rails db:create` and `rails test` do with a database that exists already: load the schema and fixtures, and roll each test back.
require "active_record"
require "active_record/fixtures"
require "active_support/test_case"
require "minitest"

CONFIG = {
  adapter: "mysql2", host: ENV["VT_HOST"], port: ENV["VT_PORT"].to_i, username: ENV["VT_USER"], password: ENV["VT_PASSWORD"], database: ENV["VT_DATABASE"]
}
$stdout.sync = true
Dir.mkdir("fixtures")
File.write("fixtures/notes.yml", "first:\n  title: one\nsecond:\n  title: two\n")

class Note < ActiveRecord::Base; end

class NoteTest < ActiveSupport::TestCase
  include ActiveRecord::TestFixtures
  respond_to?(:fixture_paths=) ? self.fixture_paths = ["fixtures"] : self.fixture_path = "fixtures"
  fixtures :notes

  %w[first second].each do |name|
    test name do
      notes(name).destroy
      assert_equal 1, Note.count
    end
  end
end

puts "== create"
ActiveRecord::Tasks::DatabaseTasks.instance_variable_set(:@env, "test")
ActiveRecord::Tasks::DatabaseTasks.create(CONFIG)
puts "== load the schema"
ActiveRecord::Base.establish_connection(CONFIG)
ActiveRecord::Migration.verbose = false
ActiveRecord::Schema.define(version: 1) { create_table(:notes, force: :cascade) { |table| table.string :title } }
puts ActiveRecord::Base.connection.tables.sort
%w[test_first test_second].each do |name|
  puts "== #{name}"
  result = NoteTest.new(name).run
  p result.assertions, result.failures.map(&:message)
end
